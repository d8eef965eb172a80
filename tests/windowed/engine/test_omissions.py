"""An input that has left something out fails the run, after the rest is committed."""

import time
from concurrent.futures import Future

import pyarrow
import pytest

from tests.connectors.table.gear import ask
from windowed import JdbcSink, Listener, Pipeline, forever, overwrite, upsert, windows
from windowed.testing import ListSink, RowsInput
from windowed_base.messages.errors import KitError
from windowlog.contracts import Omission, ReportsOmissions

REASON = "File b.gz is cut off. Replace it."


class CutOff(KitError):
    """File b.gz is cut off."""


class Files(RowsInput, ReportsOmissions):
    is_cut = True

    def __init__(self, *rows, **options):
        super().__init__([[(number,)] for number in rows], schema="id bigint", **options)

    def omission(self, after, bounds):
        return Omission(CutOff(), {"b.gz": REASON}) if self.is_cut else None


class Job:
    def __init__(self, folder, source, **mode):
        self.url = f"sqlite:///{folder}/shop.sqlite"
        sinks = {"shop": JdbcSink(self.url, table="orders", **mode)}
        transform = (lambda orders: orders) if source.dimension else None
        self.pipeline = Pipeline(
            "orders", inputs={"orders": source}, transform=transform, sinks=sinks, log=folder / "l"
        )

    def run(self, **options):
        return self.pipeline.run(None, progress=False, **options)

    def ids(self):
        return [number for (number,) in ask(self.url, "SELECT id FROM orders ORDER BY id")]


def wait_until(is_reached):
    deadline_s = time.monotonic() + 60
    while not is_reached():
        assert time.monotonic() < deadline_s
        time.sleep(0.01)


def test_each_run_commits_the_rest_and_fails_until_the_cause_is_gone(tmp_path):
    source = Files(1, 2)
    job = Job(tmp_path, source)
    assert [type(finding.cause) for finding in job.pipeline.check(None).errors] == [CutOff]
    for _ in range(2):
        with pytest.raises(CutOff):
            job.run()
        assert job.ids() == [1, 2]
    source.is_cut = False
    job.run()
    assert job.pipeline.check(None).ok


def test_each_incomplete_input_is_named(tmp_path, capsys):
    pipeline = Pipeline(
        "orders",
        inputs={"new": Files(1), "old": Files(2)},
        transform=lambda new, old: pyarrow.concat_tables([new, old]),
        sinks={"shop": ListSink()},
        log=tmp_path / "log",
    )
    with pytest.raises(CutOff):
        pipeline.run(None, progress=False)
    assert capsys.readouterr().err.count("File b.gz is cut off.") == 1


def test_a_run_that_was_stopped_does_not_fail_for_what_it_has_left_out(tmp_path):
    job = Job(tmp_path, Files(1, 2))
    started = Future()

    class StopsAtCommit(Listener):
        def committed(self, window):
            started.result().stop()

    run = job.pipeline.start(None, listeners=[StopsAtCommit()])
    started.set_result(run)
    run.wait()
    assert job.ids() == [1]


def test_a_run_of_some_windows_and_an_own_loop_fail_at_their_end(tmp_path):
    job = Job(tmp_path, Files(1, 2))
    with pytest.raises(CutOff):
        job.run(until=windows(1))

    def loop_once():
        with job.pipeline.open(None) as run:
            window = run.next()
            run.hold(window, window.frames["orders"])

    with pytest.raises(CutOff):
        loop_once()
    assert job.ids() == [1, 2]


@pytest.mark.parametrize(
    ("options", "mode"),
    [
        ({}, overwrite()),
        ({}, overwrite(by="id")),
        ({"dimension": False}, upsert("id")),
        ({"dimension": True}, upsert("id")),
    ],
)
def test_an_incomplete_input_never_stands_for_a_whole(tmp_path, options, mode):
    source = Files(1, **options)
    source.is_cut = False
    job = Job(tmp_path, source, mode=mode)
    job.run()
    source.windows.append([(2,)])
    source.is_cut = True
    for _ in range(2):
        with pytest.raises(CutOff):
            job.run()
        assert job.ids() == [1]
    source.is_cut = False
    job.run()
    assert 2 in job.ids()


@pytest.mark.parametrize(("mode", "rows"), [("append", 1), (overwrite(), 0)])
def test_a_service_goes_on_says_so_once_and_is_unhealthy_meanwhile(tmp_path, capsys, mode, rows):
    source = Files(1)
    job = Job(tmp_path, source, mode=mode)
    run = job.pipeline.start(None, until=forever(), progress=False)
    try:
        wait_until(lambda: run.health.state == "stalled" and run.health.rows == rows)
        assert run.health.reason == "It cannot read b.gz, so the target is out of date."
        assert run.health.advice == REASON
        source.is_cut = False
        wait_until(lambda: run.health.is_well and run.health.rows == 1)
    finally:
        run.stop()
        run.wait()
    assert capsys.readouterr().err.count("File b.gz is cut off. [") == 1
