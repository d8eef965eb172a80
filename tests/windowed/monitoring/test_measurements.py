"""What listeners hear about rows, bytes, lag and time."""

import gzip
import time
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from connectors.files.filesystems.local import LocalFileSystem
from tests.windowed.monitoring.jobs import Heard, build, run, write
from windowed import Listener, WindowMetrics, forever
from windowed.progress import Listeners
from windowed_base.model.values import Lag


def test_each_window_is_measured_from_a_single_listing(monkeypatch):
    walks, walk = [], LocalFileSystem.walk
    monkeypatch.setattr(LocalFileSystem, "walk", lambda *given: walks.append(1) or walk(*given))
    run(heard := Heard(), transform=lambda lines: lines.slice(1))
    assert [
        (m.pipeline, m.window_id, m.rows, m.bytes, m.written, m.lag) for m in heard.windows
    ] == [
        ("copy", 1, 2, 10, {"out": 1}, {"lines": Lag(bytes=15)}),
        ("copy", 2, 2, 10, {"out": 1}, {"lines": Lag(bytes=5)}),
        ("copy", 3, 1, 5, {"out": 0}, {"lines": Lag(bytes=0)}),
    ]
    assert len(walks) == 1


def test_seconds_belong_to_their_window_and_step(monkeypatch):
    now, delays = [0], iter([7, 2, 4])
    monkeypatch.setattr(time, "perf_counter", lambda: now[0])

    def slow(lines):
        now[0] += next(delays)
        return lines

    run(heard := Heard(), transform=slow)
    assert [m.seconds for m in heard.windows] == [{"transform": n} for n in (7, 2, 4)]


def test_a_compressed_file_lags_by_its_size_on_disk_and_a_rotated_one_not_at_all():
    size = Path("in/b.gz").write_bytes(gzip.compress(b"a line\n"))
    run(heard := Heard())
    assert [m.lag["lines"].bytes for m in heard.windows] == [size + 15, size + 5, size, 0]
    Path("in/a.txt").rename("in/a.txt.1")
    run(heard)
    assert heard.polls[-1] == {"lines": Lag(bytes=0)}


def test_an_idle_service_reports_an_unfinished_line():
    class UntilIdle(Heard):
        def waiting(self, names):
            raise KeyboardInterrupt

    write("lin")
    with pytest.raises(KeyboardInterrupt):
        build().run(None, until=forever(), listeners=[heard := UntilIdle()], progress=False)
    assert heard.polls == [{"lines": Lag(bytes=3)}]


def test_a_failed_window_is_measured_once_as_a_replay():
    write("fail\n")
    with pytest.raises(KeyError):
        run(heard := Heard())
    run(heard, transform=lambda lines: lines.select(["value"]))
    assert [(m.window_id, m.replay) for m in heard.windows] == [(1, False), (2, False), (3, True)]
    assert heard.windows[-1].lag == {}


def test_an_older_listener_may_use_the_new_names_for_data():
    class Older(Listener):
        def __init__(self):
            self.measured, self.polled, self.for_pipeline = [], 0, "copy"

        def committed(self, window):
            self.measured.append(window.id)

    run(older := Older())
    assert older.measured == [1, 2, 3]


def test_a_mock_still_gets_the_events_itself():
    run(mock := Mock(spec=Listener))
    assert mock.committed.call_count == 3


def test_a_duck_typed_listener_needs_none_of_the_new_methods():
    seen = []
    listener = Listeners([SimpleNamespace(waiting=seen.append)]).for_pipeline("copy")
    listener.measured(WindowMetrics("copy", 1))
    listener.polled({})
    listener.waiting(["a"])
    assert seen == [["a"]]
