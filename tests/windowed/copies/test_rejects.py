"""A copy that begins to set records aside needs no repair, and stores every one of them."""

import sqlite3
import sys
from contextlib import closing
from shlex import split

import pyarrow
import pytest

from jdbc_sink import JdbcSink
from windowed import Pipeline
from windowed.commands.app import main
from windowed.errors import NewSink, PlansPurged, TargetChanged
from windowed.testing import Crash, RowsInput


class Numbers(RowsInput):
    """Negative numbers are bad records."""

    def __init__(self):
        super().__init__([], schema="id bigint")

    def read(self, plan, skips):
        good, bad = self.read_aside(plan, skips)
        if len(bad):
            raise ValueError("bad record")
        return good

    def read_aside(self, plan, skips):
        rows, is_bad = super().read(plan, skips), pyarrow.compute.field("id") < 0
        return rows.filter(~is_bad), rows.filter(is_bad)


class Job:
    def __init__(self, folder):
        self.folder, self.source = folder, Numbers()

    def pipeline(self, form="", *windows, table="orders", **more):
        self.source.windows += [[(each,) for each in window] for window in windows]
        self.source.sets_aside = bool(form)
        url = f"sqlite:///{self.folder}/shop.db"
        sinks = {"db": JdbcSink(url, table=table)}
        if form == "sink":
            sinks["orders_rejects"] = JdbcSink(url, table="orders_rejects")
        elif form == "table":
            sinks["db"] = JdbcSink(url, tables={table: "append", "orders_rejects": "append"})
        inputs, log = {"orders": self.source}, self.folder / "log"
        return Pipeline("shop", inputs=inputs, sinks=sinks, log=log, **more)

    def run(self, form="", *windows, **more):
        self.pipeline(form, *windows, **more).run(progress=False)

    def get_stuck(self, *windows, **more):
        with pytest.raises(ValueError, match="bad record"):
            self.run("", *windows, **more)

    def ids(self, *tables):
        with closing(sqlite3.connect(self.folder / "shop.db")) as database:
            names = tables or ("orders", "orders_rejects")
            return [[n for (n,) in database.execute(f"SELECT id FROM {name}")] for name in names]


@pytest.fixture
def job(tmp_path):
    return Job(tmp_path)


@pytest.mark.sample(2)
@pytest.mark.parametrize("form", ["sink", "table"])
@pytest.mark.parametrize("earlier", [[], [1]])
def test_a_stuck_copy_goes_on_with_its_bad_record(job, form, earlier):
    job.get_stuck(*[earlier] * len(earlier), [2, -3])
    assert not job.pipeline(form).check().errors
    job.run(form, [-4])
    assert job.ids() == [[*earlier, 2], [-3, -4]]


def test_a_crash_between_the_two_commits_loses_no_record(job):
    def crash(_):
        raise Crash("killed")

    job.get_stuck([1], [2, -3])
    pipeline = job.pipeline("sink")
    pipeline.sinks["orders_rejects"].hold = crash
    with pytest.raises(Crash):
        pipeline.run(progress=False)
    job.run("sink")
    assert job.ids() == [[1, 2], [-3]]


def test_it_can_be_turned_off_and_on_again(job):
    job.run("sink", [1, -2])
    job.run("", [3], [4], [5])
    job.get_stuck([-6])
    job.run("sink")
    assert job.ids() == [[1, 3, 4, 5], [-2, -6]]


def test_a_sink_for_rejects_that_has_lost_windows_is_still_refused(job):
    job.run("sink", [1])
    with closing(sqlite3.connect(job.folder / "shop.db", isolation_level=None)) as database:
        database.execute("CREATE TABLE old AS SELECT * FROM window_ledger WHERE sink <> 'db'")
        job.run("sink", [-2], [3], [4])
        database.execute("REPLACE INTO window_ledger SELECT * FROM old")
    with pytest.raises(PlansPurged):
        job.run("sink")


@pytest.mark.parametrize("form", ["sink", "table"])
def test_another_change_beside_it_is_still_refused(job, form):
    job.get_stuck([1], [-2])
    with pytest.raises(TargetChanged):
        job.run(form, table="other")


def test_a_first_run_can_also_correct_its_table(job):
    job.get_stuck([1, -2])
    job.run("sink", table="other")
    assert job.ids("other", "orders_rejects") == [[1], [-2]]


def test_with_a_transform_no_start_leaves_out_the_stuck_window(job, monkeypatch):
    def both(orders, orders_rejects):
        return {"db": orders, "orders_rejects": orders_rejects}

    job.get_stuck([1], [2, -3], transform=lambda orders: orders)
    pipeline = job.pipeline("sink", transform=both, locator=f"{__name__}:stuck")
    monkeypatch.setattr(sys.modules[__name__], "stuck", pipeline, raising=False)
    with pytest.raises(NewSink) as stop:
        pipeline.run(progress=False)
    words = [*split(stop.value.choices[-1][1])[3:], "--apply"]
    assert main([*words[:-2], "now", "--apply"], "windowed") == 1
    assert main(words, "windowed") == 0
    pipeline.run(progress=False)
    assert job.ids() == [[1, 2], [-3]]
