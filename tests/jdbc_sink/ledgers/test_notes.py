"""What a ledger row says beyond its window: about its own rows, and to the other sinks."""

from dataclasses import replace
from functools import partial
from itertools import product

import pytest

from jdbc_sink.ledgers.neighbours import tables_beside, tables_of_others
from jdbc_sink.ledgers.notes import Notes
from jdbc_sink.ledgers.rows import LedgerRow
from tests.jdbc_sink.windows import Bench, sink_on
from windowed_base.contracts import SinkContext
from windowed_base.messages.errors import Fenced

OTHER_LOG = "33333333-3333-3333-3333-333333333333"


@pytest.fixture
def bench(tmp_path):
    """A sink that has written two windows to the table `words`."""
    bench = Bench(tmp_path / "x.db", "sqlite")
    bench.hold(("a", 1))
    bench.hold(("b", 2))
    yield bench
    bench.sink.close()


def stored_notes(bench):
    """Return the notes that the next run finds."""
    bench.sink.close()
    bench.story.open(bench.sink).held()
    return bench.sink._ledger.notes


def add_sink(bench, name, table, log_id):
    other = sink_on(bench.path, "sqlite", table=table)
    other.open(SinkContext("contract", name, log_id, "run"))
    other.adopt(None, replace(bench.story.beginning, log_id=log_id, identity=other.identity()))
    other.close()


@pytest.mark.parametrize("change", [None, "log", "mode"])
def test_a_sink_that_is_moved_back_knows_its_later_rows_only_under_the_same_log_and_mode(
    bench, change
):
    """Window 2 of another log, or in another mode, is not the window whose rows it has."""
    before = bench.sink.held()
    after = replace(before, window_id=1)
    if change == "log":
        after = replace(after, log_id=OTHER_LOG)
    if change == "mode":
        after = replace(after, identity=replace(after.identity, mode="replace_window"))
    bench.sink.adopt(before, after)
    assert stored_notes(bench).reached == (2 if change is None else 0)


@pytest.mark.parametrize(
    ("statement", "are_its_own"), [("DELETE FROM words", True), ("DROP TABLE words", False)]
)
def test_the_types_that_a_sink_has_chosen_go_with_their_table(bench, statement, are_its_own):
    """The user may create the next table, with types that are meant to round."""
    bench.ask("UPDATE window_ledger SET positions = json_set(positions, '$.\"\".own_types', true)")
    bench.ask(statement)
    assert stored_notes(bench).own_types
    before = bench.sink.held()
    bench.sink.adopt(before, replace(before, log_id=OTHER_LOG, window_id=0))
    assert bool(stored_notes(bench).own_types) == are_its_own


def test_the_first_zone_that_a_window_uses_stays(bench):
    for zone in ("Asia/Tokyo", "Europe/Oslo", None):
        bench.sink._ledger.zone = zone
        bench.hold(("c", 3))
        assert stored_notes(bench).zone == "Asia/Tokyo"


@pytest.mark.parametrize(
    ("table", "noted", "schema"),
    [("words", {}, None), ("words", {"words": "shop"}, "shop"), ("crm.words", {}, "crm")],
)
def test_another_jobs_table_is_in_the_schema_that_its_row_has_noted(bench, table, noted, schema):
    identity = sink_on(bench.path, "sqlite", table=table).identity()
    row = LedgerRow("other", "out", replace(bench.sink.held(), identity=identity), Notes(noted))
    assert [(name.schema, name.name) for _, name in row.tables()] == [(schema, "words")]


def test_only_other_targets_of_the_same_log_are_beside_a_sink(bench):
    logs = {"own": bench.story.beginning.log_id, "other": OTHER_LOG}
    for log, table in product(logs, ["words", "totals"]):
        add_sink(bench, f"{log}_{table}", table, logs[log])
    beside = bench.sink._connections.run(partial(tables_beside, bench.sink._ledger), reads=True)
    assert [(table.name, user) for table, user in beside] == [("totals", "sink own_totals")]


def test_a_sink_whose_row_is_damaged_is_taken_to_have_filled_its_table(bench):
    """A start-over must not drop that table. The table of a sink without a window may go."""
    add_sink(bench, "damaged", "totals", OTHER_LOG)
    add_sink(bench, "new", "prices", OTHER_LOG)
    bench.ask("UPDATE window_ledger SET positions = 'no JSON' WHERE sink = 'damaged'")
    bench.story.open(bench.sink)
    tables = bench.sink._connections.run(partial(tables_of_others, bench.sink._ledger), reads=True)
    assert [table.name for table in tables] == ["totals"]


def test_the_only_table_of_a_sink_has_no_frames_name(bench):
    """The guard passes this name on to methods that take None for a sole target."""
    assert [target.frame for target in bench.sink.survey_targets()] == [None]


@pytest.mark.parametrize(
    ("name", "batch_run"), [("out", None), ("renamed", None), ("out", "monday")]
)
def test_after_each_adopt_a_sink_works_with_the_notes_of_its_stored_row(bench, name, batch_run):
    """Its next window stores them again. A batch run goes by the notes of its job's row."""
    bench.sink._ledger.zone = "Asia/Tokyo"
    bench.hold(("c", 3))
    latest = bench.sink.held()
    bench.sink.open(SinkContext("contract", name, latest.log_id, "run", batch_run=batch_run))
    ledger = bench.sink._ledger
    if bench.sink.held() is None:
        bench.sink.adopt(None, latest)
    assert (ledger.notes.zone, ledger.notes.reached) == ("Asia/Tokyo", 0)
    with pytest.raises(Fenced):
        bench.sink.adopt(replace(latest, window_id=9), bench.story.beginning)
    assert (ledger.notes.zone, ledger.notes.reached) == ("Asia/Tokyo", 0)
    bench.sink.adopt(latest, bench.story.beginning)
    assert (ledger.notes.zone, ledger.notes.reached) == ("Asia/Tokyo", 0 if batch_run else 3)


def test_a_move_keeps_the_notes_that_were_stored_since_the_row_was_read(bench):
    before = bench.sink.held()
    bench.ask(
        "UPDATE window_ledger SET positions = json_set(positions, '$.\"\".zone', 'Asia/Tokyo')"
    )
    bench.sink.adopt(before, replace(before, window_id=1))
    assert stored_notes(bench).zone == "Asia/Tokyo"
