"""Recorded rows on each storage, and the recorder of inputs."""

import random
import shutil
from pathlib import Path

import pyarrow
import pytest

from windowed.engine.decisions import TwoPhases
from windowed.testing import ListSink
from windowed_base.messages.errors import Fenced, RecordingLost, StorageFailed
from windowlog.log import WindowLog
from windowlog.recordings import PIECE_BYTES, Recordings
from windowlog.storage import MemoryStorage, open_storage

SMALL = pyarrow.table({"n": [1, 2]})


def large():
    """Rows that do not compress, of uneven size, and more than MariaDB takes in one statement."""
    noise = random.Random(24).randbytes
    return pyarrow.table({"value": [noise(8) for _ in range(1000)] + [noise(2**20)] * 9})


@pytest.mark.parametrize("place", ["tmp_path", "postgresql_url", "mariadb_url", "on_s3"])
def test_large_rows_come_back_in_order_from_another_connection(place, request):
    where, rows = request.getfixturevalue(place), large()
    logs = [WindowLog(where).for_pipeline("p") for _ in range(2)]
    names = logs[0].recordings.write(7, "run", rows)
    assert logs[1].recordings.read(names) == rows
    sizes = [len(logs[1].storage.within("rows").read(name)) for name in names]
    assert max(sizes) <= PIECE_BYTES < sum(sizes)
    for log in logs:
        log.close()


def test_no_rows_keep_their_columns():
    recordings = Recordings(MemoryStorage())
    assert recordings.read(recordings.write(1, "run", SMALL.slice(0, 0))).schema == SMALL.schema


def test_a_failed_write_leaves_no_pieces(tmp_path, monkeypatch):
    storage = open_storage(tmp_path)
    create = type(storage).create

    def until_full(self, name, data):
        if self.list():
            raise StorageFailed(where="here", reason="full", remedy="")
        create(self, name, data)

    monkeypatch.setattr(type(storage), "create", until_full)
    with pytest.raises(StorageFailed):
        Recordings(storage).write(1, "run", large())
    assert storage.within("rows").list() == []


def test_one_decision_wins_and_counts_only_for_its_digest():
    recordings = Recordings(MemoryStorage())
    recordings.decide(1, 0, "plan", "first", {"x": 1})
    with pytest.raises(Fenced):
        recordings.decide(1, 0, "plan", "second", {"x": 2})
    assert recordings.decision(1, "plan")[0].outputs == {"x": 1}
    assert recordings.decision(1, "another plan") == (None, 1)


def opened(*where, **options):
    log = WindowLog(*where, **options)
    log.open("p", "run")
    log.create()
    log.scan()
    return log


def test_rows_of_a_plan_that_is_not_logged_are_deleted():
    log = opened(MemoryStorage())
    recorder = log.recorder("run")
    kept = recorder.record(SMALL)
    recorder.keep()
    dropped = recorder.record(SMALL)
    recorder.forget()
    assert recorder.rows(kept) == SMALL
    with pytest.raises(RecordingLost, match="missing"):
        recorder.rows(dropped)


def test_a_preview_stores_nothing():
    log = opened(MemoryStorage())
    recorder = log.recorder()
    assert recorder.rows(recorder.record(SMALL)) == SMALL
    assert log.storage.within("rows").list() == []


@pytest.mark.parametrize("required", [True, False])
def test_the_mirror_has_the_recordings(tmp_path, required):
    log = opened(tmp_path / "log", mirror=tmp_path / "mirror", mirror_required=required)
    names = log.recordings.write(1, "run", SMALL)
    log.close()
    shutil.rmtree(tmp_path / "log")
    assert Recordings(open_storage(tmp_path / "mirror")).read(names) == SMALL


def test_a_recording_of_format_1_is_read():
    recordings = Recordings(open_storage(Path(__file__).parents[1] / "golden/recordings-1"))
    decided, _ = recordings.decision(7, "digest of window 7")
    sinks = {"a": ListSink(), "b": ListSink()}
    outputs = TwoPhases(recordings, 7, "digest of window 7", "later").frames(None, sinks)
    assert decided.attempt == 2
    assert outputs["a"].to_pydict() == {"n": [1, None], "ticket": ["é", "x"]}
    assert outputs["b"].to_pydict() == {"n": [3]}
