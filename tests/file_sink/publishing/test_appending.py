"""A held window's files reach the published folder unchanged and durably, or the run stops."""

import shutil
from dataclasses import replace
from pathlib import Path

import pytest

from file_sink import FileSink
from file_sink.errors import FolderNotReplaced, RowsLost
from file_sink.writing.staging import Staging
from tests.file_sink.bench import Bench, words
from tests.file_sink.outputs import Pause, WithoutExchange
from tests.file_sink.publishing.test_overwrite_runs import dying_at
from tests.file_sink.readers import rows_of_json
from tests.file_sink.world import WatchedTree
from windowed import write_once
from windowed.testing import Crash
from windowed_base.clients.buckets import object_store

pytestmark = pytest.mark.usefixtures("no_fsync")

ROW = ("a", 1)
MARK = "marks 000000000001"


def open_driver(bench, moment):
    sink = FileSink(bench.path, **{**bench.arguments, "storage": WatchedTree(moment)})
    return bench.story.open(sink, run_id="other")


def change(file):
    file.write_text('{"word":"bad","n":3}\n')


@pytest.mark.parametrize("layout", ["windows", "files"])
def test_a_staged_file_that_has_changed_is_named_and_not_published(tmp_path, layout):
    bench = Bench(tmp_path / "out", format="json", layout=layout)
    bench.hold(words(ROW))
    [file] = tmp_path.rglob("part-*")
    change(file)
    bench.die()
    with pytest.raises(RowsLost, match=f"{file} has different content"):
        bench.sink.committed(1)
    assert bench.published() == []


@pytest.mark.parametrize(
    ("damage", "finding"),
    [
        (change, "has different content"),
        (Path.unlink, "differs in part-"),
        (lambda file: shutil.rmtree(file.parent), "they are neither in"),
    ],
    ids=["changed file", "deleted file", "deleted folder"],
)
def test_a_folder_that_a_killed_driver_has_renamed_is_checked(tmp_path, damage, finding):
    bench = Bench(tmp_path / "out", format="json")
    bench.hold(words(ROW))
    with pytest.raises(Crash):
        open_driver(bench, dying_at(MARK)).committed(1)
    [file] = bench.path.rglob("part-*")
    damage(file)
    with pytest.raises(RowsLost, match=finding):
        bench.sink.committed(1)


@pytest.mark.parametrize("layout", ["windows", "files"])
def test_a_driver_goes_on_if_a_killed_one_has_just_renamed_its_files(tmp_path, layout):
    def rename_and_die():
        with pytest.raises(Crash):
            open_driver(bench, dying_at(MARK)).committed(1)

    bench = Bench(tmp_path / "out", format="json", layout=layout)
    bench.hold(words(ROW))
    pause = Pause("rename ", rename_and_die)
    open_driver(bench, pause).committed(1)
    assert pause.happened
    assert rows_of_json(bench.path) == [ROW]


def test_both_sides_of_a_moved_folder_are_durable_before_the_mark(tmp_path):
    """POSIX makes a name durable only by a sync of the folder that has it."""
    out = tmp_path / "out"
    unsynced = set()
    moves = []
    unsynced_at_marks = []

    def moment(name, action):
        verb, _, path = name.partition(" ")
        if verb == "create" and "/marks " in path:
            unsynced_at_marks.extend(unsynced)
        before = set(out.glob("*/*"))
        result = action()
        if set(out.glob("*/*")) != before:
            moves.append(verb)
            unsynced.update([out, Path(path).parent])
        if verb == "sync":
            unsynced.discard(Path(path))
        return result

    for is_rewrite in (False, True):
        sinks = {"out": FileSink(out, format="json", storage=WatchedTree(moment))}
        write_once(words(ROW), "job", run="mon", sinks=sinks, redo=is_rewrite)
    assert moves == ["rename", "exchange"]
    assert unsynced_at_marks == []


def test_a_run_that_finishes_the_overwrite_of_another_deletes_its_staged_folder(tmp_path):
    out = WithoutExchange(tmp_path)
    with pytest.raises(Crash):
        out.write("mon", ROW, mode="overwrite", moment=dying_at("/out/_SUCCESS"))
    assert list(out.scratch.rglob("staged/*/part-*"))
    with pytest.raises(FolderNotReplaced, match="That overwrite is finished now"):
        out.write("tue", ("b", 2), mode="overwrite")
    assert out.rows() == [ROW]
    assert list(out.scratch.rglob("staged/*")) == []


def test_a_file_is_published_under_its_name_and_not_the_one_it_was_staged_with(
    tmp_path, monkeypatch
):
    stage = Staging.stage

    def stage_as_a_spark_task_does(*arguments):
        staged = stage(*arguments)
        [path] = tmp_path.rglob("part-*")
        path.rename(path.with_name("attempt-7"))
        return replace(staged, files=(replace(staged.files[0], source="attempt-7"),))

    monkeypatch.setattr(Staging, "stage", stage_as_a_spark_task_does)
    bench = Bench(tmp_path / "out", format="json", layout="files")
    bench.publish(words(ROW))
    assert rows_of_json(bench.path) == [ROW]


@pytest.mark.parametrize(("layout", "folder"), [("windows", "window_id=00000001/"), ("files", "")])
def test_a_bucket_gets_each_file_at_the_place_of_its_layout(monkeypatch, layout, folder):
    store = pytest.importorskip("obstore.store").MemoryStore()
    monkeypatch.setattr(object_store, "open_store", lambda login, retries: store)
    options = {
        "endpoint": "http://127.0.0.1:1",
        "region": "us-east-1",
        "access_key_id": "test",
        "secret_access_key": "test",
    }
    arguments = {"format": "json", "layout": layout, "max_records_per_file": 1}
    bench = Bench("s3://bucket/out", storage_options=options, **arguments)
    bench.publish(words(ROW, ("b", 2)))
    keys = sorted(found["path"] for found in store.list("out").collect())
    assert [key.partition("part-")[0] for key in keys] == [f"out/{folder}"] * 2
    lines = [bytes(store.get(key).bytes()) for key in keys]
    assert lines == [b'{"word":"a","n":1}\n', b'{"word":"b","n":2}\n']
