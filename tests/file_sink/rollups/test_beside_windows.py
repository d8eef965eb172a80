"""A roll-up beside windows that are being staged, are held, or win the next manifest."""

import threading
from collections import Counter

import pytest

from file_sink.errors import RollUpRefused
from file_sink.runs.own_reads import OwnReads
from tests.file_sink.bench import words
from tests.file_sink.publishing.test_fencing import Paused
from tests.file_sink.readers import rows_by_pyarrow
from tests.file_sink.rollups.test_joining import filled, roll_up, rows
from tests.file_sink.rollups.test_races import other
from windowed_base.messages.errors import StorageFailed


def wait_for_twin():
    for thread in threading.enumerate():
        if thread.name == "roll-up":
            thread.join()


def test_a_finished_twin_waits_until_all_held_windows_are_published(tmp_path):
    bench = filled(tmp_path / "out", 2)
    bench.arguments["rollup"] = 2
    bench.die()
    bench.sink.committed(2)
    wait_for_twin()
    before = bench.published()
    bench.hold(words(("w0", 3)))
    bench.sink.committed(2)
    assert bench.published() == before
    bench.sink.committed(3)
    bench.sink.close()
    assert "-00000001-to-00000002-" in bench.published()[0]
    assert Counter(rows_by_pyarrow(bench.path)) == rows(3)


def test_a_roll_up_leaves_the_window_that_a_driver_has_staged(tmp_path):
    bench = filled(tmp_path / "out", 2)
    window = bench.stage(words(("w0", 3)))
    assert roll_up(other(bench)) == ["2 files become 1 (2 rows)"]
    bench.sink.hold(window)
    bench.sink.committed(window.id)
    assert Counter(rows_by_pyarrow(bench.path)) == rows(3)


def test_a_roll_up_tries_again_if_a_running_driver_takes_its_manifest(tmp_path):
    tree = Paused()
    command = filled(tmp_path / "out", 2, storage=tree)
    driver = other(command)
    driver.sink.committed(2)
    tree.at("create /manifests", lambda: driver.publish(words(("w0", 3))))
    roll_up(command)
    assert "-00000001-to-00000002-" in command.published()[0]
    assert Counter(rows_by_pyarrow(command.path)) == rows(3)


def test_a_failed_switch_is_reported_although_a_window_is_held_meanwhile(tmp_path):
    tree = Paused()
    command = filled(tmp_path / "out", 2, storage=tree)

    def refuse():
        other(command).hold(words(("w0", 3)))
        raise StorageFailed(where="the disk", reason="no permission", remedy="Grant it.")

    tree.at("exchange /rolled/", refuse)
    with pytest.raises(RollUpRefused, match=r"could not be exchanged .*no permission"):
        roll_up(command)


def test_cached_frames_are_renewed_once_the_joined_files_are_published(tmp_path, monkeypatch):
    bench = filled(tmp_path / "out", 2)
    cached = []
    monkeypatch.setattr(OwnReads, "refresh", lambda *_: cached.append(bench.published()))
    roll_up(bench)
    assert cached[-1:] == [["window_id=00000002/part-00000001-to-00000002-000.snappy.parquet"]]
