"""After each ordinary change, the first offer is exact, or the stop says that none is.

A job loads three deliveries in one of several histories. Then it is changed, and more data comes.
"""

import os
import re
import shutil
from pathlib import Path

import pytest

from tests.windowed_copy.changes.jobs import CAVEAT, Copy, Totals

# A small file that has lost its time is recognised with a warning, as is a table that has rows.
pytestmark = [
    pytest.mark.slow,
    pytest.mark.filterwarnings("ignore::windowed_base.messages.errors.KitWarning"),
]

# ----------------------------------------------------------------------------
# Histories

# The source has everything, and the table is the job's own.
WHOLE = "whole"
# Also, the log has every plan.
KEPT = "plans kept"
# The oldest file was deleted, or the oldest records have expired.
CLEARED = "cleared"
# Another program has created the table, and has a row in it.
SHARED = "shared"
# It has added a row to the job's own table. Only a copy can notice that, by counting.
ADDED_TO = "added to"
HISTORIES = {Copy: (WHOLE, CLEARED, SHARED, ADDED_TO), Totals: (WHOLE, KEPT, CLEARED, SHARED)}
ALL = {WHOLE, KEPT, CLEARED, SHARED, ADDED_TO}
RELOADABLE = {WHOLE, KEPT}
# The rows of another program are gone with a lost table, or stay behind in the old one.
REFILLABLE = ALL - {CLEARED}


def begin(job, history):
    job.keep = 10 if history == KEPT else 0
    if history == SHARED:
        job.create_table()
    for number in range(3):
        job.deliver()
        assert job.run(), job.terminal.said
        if number == 0 and history in (SHARED, ADDED_TO):
            job.add_other_row()
        if number == 0 and job.database.startswith("sqlite"):
            shutil.copy("site.db", "../backup.db")
    assert job.run()  # It purges the older plans.
    if history == CLEARED and job.topic:
        job.broker.delete_records(job.topic, 2)
    elif history == CLEARED:
        os.remove("landing/day01.csv")


# ----------------------------------------------------------------------------
# Changes


def rename_project(job):
    job.move_project("sales")


def copy_project_without_times(job):
    os.chdir(shutil.copytree(".", "../elsewhere/project", copy_function=shutil.copy))


def rename_source(job):
    job.source = shutil.move(job.source, "inbox")


def copy_source_without_times(job):
    job.source = shutil.copytree(job.source, "inbox", copy_function=shutil.copy)


def change_to_other_files(job):
    job.source = "next_year"


def rename_database(job):
    os.rename("site.db", "web.db")
    job.database = "sqlite:///web.db"


def lose_log(job):
    shutil.rmtree(job.log)


def drop_table(job):
    job.other_rows = []
    job.sql("DROP TABLE pages")


def delete_database(job):
    job.other_rows = []
    os.remove("site.db")


def restore_database(job):
    shutil.copy("../backup.db", "site.db")


def drop_ledger(job):
    job.sql("DROP TABLE window_ledger")


def add_key(job):
    job.flags.append("--key id")


def replace_by_group(job):
    job.flags.append("--replace-by id")


def add_column(job):
    job.extra_column = "country"


def add_sum(job):
    job.sums.append("bytes")


def change_key(job):
    job.key.append("id")


def change_table(job):
    job.other_rows = []
    job.table = "pages_2"


def rename_table(job):
    job.sql("ALTER TABLE pages RENAME TO totals")
    job.table = "totals"


def add_sink(job):
    job.sinks["report"] = "report"


def rename_sink(job):
    job.sinks = {"web": None}


def rename_input(job):
    job.input_name = "clicks"


# The job, the change, and the histories after which an exact way exists and is known.
CHANGES = [
    *[(kind, rename_project, ALL) for kind in (Copy, Totals)],
    *[(kind, copy_project_without_times, ALL) for kind in (Copy, Totals)],
    *[(kind, rename_source, ALL) for kind in (Copy, Totals)],
    *[(kind, copy_source_without_times, ALL) for kind in (Copy, Totals)],
    *[(kind, change_to_other_files, ALL) for kind in (Copy, Totals)],
    *[(kind, rename_database, ALL) for kind in (Copy, Totals)],
    *[(kind, lose_log, set()) for kind in (Copy, Totals)],
    *[(kind, drop_table, REFILLABLE) for kind in (Copy, Totals)],
    *[(kind, delete_database, REFILLABLE) for kind in (Copy, Totals)],
    *[(kind, restore_database, RELOADABLE) for kind in (Copy, Totals)],
    *[(kind, drop_ledger, set()) for kind in (Copy, Totals)],
    (Copy, add_column, ALL),
    (Copy, add_key, RELOADABLE),
    (Copy, replace_by_group, RELOADABLE),
    (Totals, add_sum, ALL),
    (Totals, change_key, RELOADABLE),
    (Totals, change_table, REFILLABLE),
    (Totals, rename_table, set()),
    (Totals, add_sink, RELOADABLE),
    (Totals, rename_sink, ALL),
    (Totals, rename_input, set()),
]
CASES = [
    pytest.param(kind, change, history, history in exact, id=f"{kind.__name__}-{name}-{history}")
    for kind, change, exact in CHANGES
    for name in [change.__name__]
    for history in HISTORIES[kind]
    # The backup has fewer rows than were read, so no count shows the added one.
    if (change, history) != (restore_database, ADDED_TO)
]


def follow_first_offer(job, *, is_exact):
    """Run the job, and paste the first offer of a stop. Return whether it has run in the end."""
    if job.run():
        return True
    stop, offers = job.terminal.said, job.offers()
    assert (CAVEAT not in stop) == is_exact, stop
    check_start_over(job, stop, offers)
    if not is_exact:
        return False
    assert job.take(offers[0]), stop + job.terminal.said
    assert job.run(), stop + job.terminal.said
    return True


def check_start_over(job, stop, offers):
    """It says how many rows it deletes, as its dry run does. If some may be lost, it is last."""
    for offer in offers:
        if "start-over" not in offer or "--apply" in offer:
            continue
        if "may not come back" in stop:
            assert "start-over" in offers[-1], stop
        assert job.terminal.attempt(offer)[0] == 0, job.terminal.said
        deleted = re.findall(r"delete (\d+ rows? of table \w+)", job.terminal.said)
        assert all(rows in stop for rows in deleted), stop
        assert bool(deleted) == bool(re.search(r"(?i)delete \d+ row", stop)), stop


@pytest.mark.sample(50)
@pytest.mark.parametrize(("kind", "change", "history", "is_exact"), CASES)
def test_the_first_offer_is_exact_or_the_stop_says_that_none_is(
    copy, kind, change, history, is_exact
):
    job = kind(copy)
    begin(job, history)
    change(job)
    job.deliver()
    assert follow_first_offer(job, is_exact=is_exact) == is_exact
    if is_exact and change is add_sum and history not in RELOADABLE:
        job.check(sums=["hits"])  # The new sum begins now, since a reload would lose rows.
    elif is_exact:
        job.check()


@pytest.mark.parametrize("history", [WHOLE, CLEARED])
@pytest.mark.parametrize(
    ("kind", "change", "exact_histories"),
    [
        (Copy, lose_log, ALL),
        (Copy, drop_table, REFILLABLE),
        (Totals, lose_log, ALL),
        (Totals, change_key, RELOADABLE),
    ],
)
def test_a_topic_is_read_again_only_if_nothing_has_expired(
    copy, broker, kind, change, exact_histories, history
):
    job = kind(copy)
    job.broker, job.topic = broker, broker.create()
    begin(job, history)
    change(job)
    job.deliver()
    is_exact = history in exact_histories
    assert follow_first_offer(job, is_exact=is_exact) == is_exact
    if is_exact:
        job.check()


@pytest.mark.parametrize("kind", [Copy, Totals])
@pytest.mark.parametrize("change", [rename_project, copy_project_without_times])
def test_a_job_that_has_moved_whole_goes_on_and_says_so(copy, kind, change):
    job = kind(copy)
    job.deliver()
    job.deliver()
    job.run()
    change(job)
    job.deliver()
    assert job.run(), copy.said
    assert "has moved together with its files, log and target" in copy.said
    job.check()


@pytest.mark.parametrize("kind", [Copy, Totals])
@pytest.mark.parametrize("shared", ["postgresql", "file", "edited source"])
def test_a_move_that_may_be_a_second_job_stops(copy, kind, shared, request, monkeypatch):
    job = kind(copy)
    if shared == "postgresql":
        job.database = request.getfixturevalue("postgresql_url")
        monkeypatch.setenv("SITE", job.database)
        monkeypatch.setenv("WINDOWED_TARGET", job.database)
    elif shared == "file":
        job.database = f"sqlite:///{Path('../site.db').resolve()}"
    job.deliver()
    job.deliver()
    job.run()
    copy_project_without_times(job)
    if shared == "edited source":
        Path("landing/day01.csv").write_text("id,page,hits,bytes\n1,home,9,9\n")
    job.deliver()
    assert not job.run()
    assert job.offers()[0].endswith("--from same") or shared == "edited source"
    if follow_first_offer(job, is_exact=shared != "edited source"):
        job.check()
