"""What a run leaves behind, records and reports when it stages and commits a window."""

import shutil
from dataclasses import replace
from functools import partial
from types import SimpleNamespace

import pytest

from file_sink import FileSink, overwrite
from file_sink.errors import FolderNotReplaced, RowsLost
from file_sink.filesystems.local import LocalTree
from tests.file_sink.bench import Bench, words
from tests.file_sink.outputs import Pause, WithoutExchange
from tests.file_sink.publishing.test_fencing import Paused, fault
from tests.file_sink.publishing.test_overwrite_runs import dying_at
from tests.file_sink.world import SCHEMA, WatchedTree
from windowed import Pipeline, Protection, RetryPolicy, write_once
from windowed.testing import Crash, RowsInput
from windowed.testing.sink_story import PIPELINE, Story, hold
from windowed_base.contracts import SinkContext
from windowed_base.messages.errors import (
    Fenced,
    NotHeld,
    PreviousFailure,
    StorageFailed,
    WouldDelete,
)
from windowlog.storage import LocalStorage, MemoryStorage

pytestmark = pytest.mark.usefixtures("no_fsync")

ROW = ("a", 1)


@pytest.fixture
def tree():
    return Paused()


@pytest.fixture
def bench(tmp_path, tree):
    return Bench(tmp_path / "out", format="json", storage=tree)


def reopen(sink, **context):
    sink.open(SinkContext(PIPELINE, "out", "log", "run", **context))
    return sink


def open_other(bench):
    return bench.story.open(FileSink(bench.path, format="json"), run_id="other")


def staged_files(folder):
    return list(folder.rglob("staged/*/part-*"))


def interrupt():
    raise KeyboardInterrupt


# ----------------------------------------------------------------------------
# Staged files


def test_only_the_last_attempt_stays_staged_and_only_until_the_sink_closes(bench, tmp_path):
    window = bench.stage(words(ROW))
    bench.sink.stage(window, words(("b", 2)))
    assert [file.read_text() for file in staged_files(tmp_path)] == ['{"word":"b","n":2}\n']
    bench.sink.close()
    assert staged_files(tmp_path) == []


def test_a_commit_that_has_certainly_failed_leaves_no_files(bench, tree, tmp_path):
    window = bench.stage(words(ROW))
    tree.at("create manifests", fault)
    with pytest.raises(NotHeld):
        bench.sink.hold(window)
    bench.sink.abandon(window)
    assert staged_files(tmp_path) == []


def test_a_refused_overwrite_keeps_the_old_file_and_leaves_no_new_one(tmp_path):
    path = tmp_path / "out.json"
    path.write_text('{"word":"theirs","n":1}\n')
    sink = FileSink(path, format="json", single_file=True, mode="overwrite")
    story = Story(sink)
    reopen(sink, protection=Protection(matched=["out.json"]))
    sink.prepare(words().schema)
    with pytest.raises(WouldDelete):
        sink.stage(story.window(), words(ROW))
    assert "theirs" in path.read_text()
    assert staged_files(tmp_path) == []


# ----------------------------------------------------------------------------
# Failures


@pytest.mark.parametrize("step", ["adopt", "prepare", "stage", "hold", "roll_up"])
def test_every_step_is_refused_after_an_interrupted_commit(bench, tree, step):
    window = bench.stage(words(ROW))
    tree.at("create manifests", interrupt)
    with pytest.raises(KeyboardInterrupt):
        bench.sink.hold(window)
    arguments = {
        "adopt": (bench.story.beginning, bench.story.beginning),
        "prepare": (words().schema,),
        "stage": (window, words(ROW)),
        "hold": (window,),
        "roll_up": (),
    }
    with pytest.raises(PreviousFailure):
        getattr(bench.sink, step)(*arguments[step])


@pytest.mark.parametrize("ledger", ["moved", "deleted"])
def test_a_failed_commit_is_fenced_if_the_ledger_has_changed_meanwhile(
    bench, tree, tmp_path, ledger
):
    def change_the_ledger_and_fail():
        if ledger == "moved":
            hold(open_other(bench), window, ("other", 2))
        else:
            (tmp_path / "out.staging/_windowed/manifests/000000000000.json").unlink()
        fault()

    window = bench.stage(words(ROW))
    tree.at("create manifests", change_the_ledger_and_fail)
    with pytest.raises(Fenced, match="not window 0"):
        bench.sink.hold(window)


@pytest.mark.parametrize("ledger", ["unreadable", "taken back"])
def test_a_failed_write_is_not_blamed_on_a_driver_that_does_not_hold_the_window(
    bench, tree, ledger
):
    def fail():
        if ledger == "unreadable":
            tree.at("sync manifests", fault)
        else:
            other = open_other(bench)
            other.adopt(other.held(), bench.story.beginning)
        fault()

    bench.hold(words())
    tree.at("create part-", fail)
    with pytest.raises(StorageFailed, match="a fault"):
        bench.stage(words(ROW))


def test_a_commit_reports_the_lost_rows_of_the_overwrite_before_it(tmp_path):
    out = WithoutExchange(tmp_path)

    def commit_another_run_and_lose_its_files():
        ours = staged_files(tmp_path)
        with pytest.raises(Crash):
            out.write("tue", ("b", 2), mode="overwrite", moment=dying_at("/out/_SUCCESS"))
        [theirs] = set(staged_files(tmp_path)) - set(ours)
        shutil.rmtree(theirs.parent)

    sink = out.sink(mode="overwrite")
    hold_window = sink.hold

    def hold_late(window):
        commit_another_run_and_lose_its_files()
        hold_window(window)

    sink.hold = hold_late
    retry = RetryPolicy(window_attempts=1, run_attempts=1)
    with pytest.raises(RowsLost):
        write_once(words(ROW), "job", run="mon", sinks={"out": sink}, retry=retry)


@pytest.mark.parametrize("windows", [0, 1])
def test_another_drivers_sweep_does_not_disturb_the_check_for_roll_ups(tmp_path, windows):
    path = tmp_path / "out"
    other = FileSink(path, format="json")
    story = Story(other)
    story.open(other)

    def start_other_driver():
        if not windows:
            other.adopt(None, story.beginning)
        other.committed(windows)

    if windows:
        other.adopt(None, story.beginning)
        hold(other, story.window(), ROW)
    pause = Pause("link ", start_other_driver)
    sink = story.open(FileSink(path, format="json", rollup=2, storage=WatchedTree(pause)))
    sink.prepare(words().schema)
    assert pause.happened


def test_closing_the_sink_closes_the_storages_of_its_ledger(tmp_path):
    unclosed = []

    class Tree(LocalTree):
        def records(self, folder):
            storage = LocalStorage(folder)
            unclosed.append(folder)
            storage.close = partial(unclosed.remove, folder)
            return storage

    bench = Bench(tmp_path / "out", storage=Tree())
    assert unclosed
    bench.sink.close()
    assert unclosed == []


# ----------------------------------------------------------------------------
# What the ledger records


@pytest.mark.parametrize(("mode", "columns"), [("append", ["word", "n"]), ("overwrite", [])])
def test_an_adoption_keeps_the_recorded_columns_unless_it_changes_the_mode(tmp_path, mode, columns):
    bench = Bench(tmp_path / "out", format="json", layout="files")
    bench.publish(words(ROW))
    sink = bench.story.open(FileSink(bench.path, mode=mode, **bench.arguments))
    held = sink.held()
    sink.adopt(held, replace(held, identity=sink.identity()))
    assert list(sink.target_columns(None).types) == columns


def test_an_adoption_publishes_no_window_that_another_sink_may_lack(bench):
    bench.hold(words(ROW))
    held = bench.sink.held()
    bench.sink.adopt(held, replace(held, run_id="adopting"))
    assert bench.published() == []


def test_the_first_window_is_published_after_a_start_that_had_nothing_to_publish(bench):
    bench.sink.committed(0)
    bench.publish(words(ROW))
    assert bench.published()


def test_a_repeated_notice_with_nothing_to_publish_stores_nothing(bench):
    bench.sink.committed(0)
    stored = bench.staging()
    bench.sink.committed(0)
    assert bench.staging() == stored


@pytest.mark.parametrize("begun_by_copy", [False, True])
def test_a_copy_adds_columns_only_to_a_folder_that_a_copy_began(tmp_path, begun_by_copy):
    sink = FileSink(tmp_path / "out", format="json")
    story = Story(sink)
    reopen(sink, is_copy=begun_by_copy).adopt(None, story.beginning)
    assert reopen(sink, is_copy=True).target_columns(None).adds == begun_by_copy
    hold(sink, story.window(), ROW)
    assert sink.target_columns(None).adds == begun_by_copy


@pytest.mark.parametrize(
    ("mode", "rows", "is_claimed"),
    [("append", 0, False), ("append", 1, True), (overwrite(allow_empty=True), 0, True)],
    ids=["no rows", "rows", "emptied"],
)
def test_a_pipeline_claims_the_folder_once_it_has_changed_it(tmp_path, mode, rows, is_claimed):
    sink = FileSink(tmp_path / "out", format="json", mode=mode)
    Pipeline(
        PIPELINE,
        inputs={"lines": RowsInput([[ROW]], schema=SCHEMA)},
        transform=lambda lines: lines.slice(0, rows),
        sinks={"out": sink},
        log=MemoryStorage(),
    ).run(None, progress=False)
    [target] = reopen(sink).survey_targets()
    assert target.has_own_rows == is_claimed


# ----------------------------------------------------------------------------
# The Spark session


def test_an_overwrite_of_all_partitions_is_refused_if_spark_would_keep_some(tmp_path):
    spark = SimpleNamespace(conf={"spark.sql.sources.partitionOverwriteMode": "DYNAMIC"})
    sink = FileSink(tmp_path / "out", mode="overwrite", partition_by=["word"])
    with pytest.raises(FolderNotReplaced, match="is dynamic"):
        reopen(sink, spark=spark)


def test_sparks_cache_is_refreshed_once_new_rows_are_visible(bench):
    files_at_refresh = []
    catalog = SimpleNamespace(refreshByPath=lambda _: files_at_refresh.append(bench.published()))
    reopen(bench.sink, spark=SimpleNamespace(catalog=catalog))
    bench.publish(words())
    assert files_at_refresh == []
    bench.publish(words(ROW))
    assert files_at_refresh == [bench.published()]
