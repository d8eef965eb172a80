"""What FileSink and FileState log."""

import logging

from tests.file_sink.bench import Bench, words
from tests.file_sink.rollups.test_joining import roll_up
from tests.file_sink.state.arrow_world import ArrowWorld
from tests.file_sink.state.totals import states


def logged(caplog, level):
    """Return this package's messages of one level."""
    records = [record for record in caplog.records if record.name.startswith("file_sink.")]
    return [record.getMessage() for record in records if record.levelno == level]


def test_published_windows_and_roll_ups_are_logged(tmp_path, caplog):
    """There is one line for each, without row contents, even where those are folder names."""
    caplog.set_level(logging.DEBUG, "file_sink")
    bench = Bench(tmp_path / "out", partition_by=["word"])
    bench.publish(words(("confidential", 1), ("confidential", 2)))
    bench.publish(words(("confidential", 3)))
    roll_up(bench)
    assert logged(caplog, logging.INFO) == [
        f"Sink out published window 1 to {bench.path}: rows=2, files=1",
        f"Sink out published window 2 to {bench.path}: rows=1, files=1",
        f"Rolled up 2 files into 1 in {bench.path}",
    ]
    assert "confidential" not in caplog.text


def test_a_damaged_checkpoint_is_logged(tmp_path, caplog):
    """The warning names the file."""
    world = ArrowWorld(tmp_path)
    world.drain()
    [file] = states(tmp_path / "state")[-1].iterdir()
    file.write_bytes(b"damaged")
    world.drain()
    assert set(logged(caplog, logging.WARNING)) == {
        (
            f"The checkpoint of window 7 in {tmp_path}/state cannot be used:"
            f" it has a damaged file: {file}"
        )
    }
