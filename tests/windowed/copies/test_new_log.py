"""What the steps towards a new log leave behind, and what they refuse to touch."""

import json
import shutil
from contextlib import suppress
from dataclasses import replace

import pytest

from file_sink import FileSink
from tests.windowed.copies.worlds import (
    UNFIT,
    Table,
    Whole,
    Words,
    World,
    failed,
    failed_after_pinning,
    loaded,
    start_over,
    without_header,
)
from tests.windowed.made import SCHEMA
from windowed import Fenced, Pipeline, SinkIdentity, TargetState, WindowLog
from windowed.errors import CannotStartOver
from windowed.recovery.fences import HOLDS_NOTHING, STARTS_OVER, fence_entry, fence_purpose
from windowed.testing import Crash, StorageState
from windowed_base.contracts import OwnsResources, PublishesWindowIds
from windowed_base.contracts.past_data import PastData, ShowsPastData
from windowed_base.messages.errors import BadArgument, KitError, StorageFailed
from windowed_base.model.wiring import Held
from windowlog.redos import Redo
from windowlog.storage.memory import MemoryStorage
from windowlog.storage.mirrored import MirroredStorage

OUTAGE = StorageFailed(where="The server", reason="it is away", remedy="")


def raising(error):
    def method(*_, **__):
        raise error

    return method


def before_first_call(owner, name, action):
    method = getattr(owner, name)

    def interrupted(*arguments, **named):
        setattr(owner, name, method)
        action()
        return method(*arguments, **named)

    setattr(owner, name, interrupted)


def opened_log(world):
    log = WindowLog(world.log)
    log.open("job", "run")
    log.scan()
    return log


def ledgers(world):
    return [world.stores[name].memory.get(("job", name)) for name in world.names]


def leave_fences(world, names, log_id, window_id):
    """Leave the ledgers as a run does that is killed while it begins anew."""
    entry = Held(log_id, window_id, "", "killed", SinkIdentity("table", "append"))
    for name in names:
        world.stores[name].memory["job", name] = fence_entry(entry, HOLDS_NOTHING)


# ----------------------------------------------------------------------------
# The old log and the new one


def test_the_new_log_uses_no_window_id_that_a_sink_has_published():
    class Numbered(Table, PublishesWindowIds):
        def free_from(self):
            return 40

    world = replace(loaded(), table=Numbered)
    start_over(world)
    assert world.job().run(progress=False).window_ids[0] >= 40


def test_only_an_applied_start_over_drops_the_slot_of_an_input():
    class Slotted(Words, OwnsResources):
        def held_back_bytes(self, position):
            return None

        def removal(self, position):
            return ["drop the slot"], slots.clear

    slots = ["job"]
    world = World(Slotted).add("one").run()
    assert "drop the slot" in world.job().start_over()
    assert slots == ["job"]
    start_over(world)
    assert slots == []


def test_an_unfinished_redo_does_not_outlast_its_log():
    world = loaded()
    log = opened_log(world)
    log.redos.begin(Redo(1, (log.read(2),)), "killed")
    start_over(world)
    assert log.redos.newest() == (1, None)
    assert log.redos.finished(range(1, 2)) == []


def test_a_driver_of_the_old_log_gets_no_further_window():
    world = loaded()
    with world.job().open(None) as slow:
        start_over(world)
        with pytest.raises(Fenced):
            slow.next()


@pytest.mark.parametrize("first", [2, 5])
@pytest.mark.parametrize("fenced", ["a", "ab"])
def test_a_start_completes_a_new_log_that_has_only_its_header(first, fenced):
    world = World().add("one")
    old_log = opened_log(world)
    killed = opened_log(world)
    header = killed.renew("job", "killed", first, {})
    killed.create()
    leave_fences(world, fenced, header.log_id, first - 1)
    with world.job().open(None), pytest.raises(Fenced):
        old_log.fence(1)
    assert world.job().run(progress=False).window_ids == range(first, first + 1)
    world.has("one")


def test_a_second_copy_that_cannot_be_written_stops_a_start_over_before_it_fences():
    def read_only(storage):
        within = storage.within
        storage.create = raising(OUTAGE)
        storage.within = lambda name: read_only(within(name))
        return storage

    second_copy = read_only(MemoryStorage().within("copy"))
    world = World(log=MemoryStorage().within("log")).add("one").run()
    with pytest.raises(KitError, match="it is away"):
        start_over(replace(world, log=MirroredStorage(world.log, second_copy)))
    assert [fence_purpose(entry) for entry in ledgers(world)] == [None, None]


def test_a_full_load_gets_past_a_damaged_header():
    world = World(Whole).add("one").run("overwrite")
    headers = world.log.within("headers")
    [name] = headers.list()
    headers.delete(name)
    headers.create(name, b"damaged")
    world.add("two").run("overwrite").has("two")


def test_a_full_load_that_has_never_had_a_target_does_not_bind_the_job():
    class Missing(Table):
        def target(self):
            return TargetState(exists=bool(self.rows))

    world = World(Whole, table=Missing).add("bad").fail("overwrite")
    without_header(world).fail("overwrite")
    replace(world, kind=Words, source=[]).add("one").run().has("one")


# ----------------------------------------------------------------------------
# A corrected job


def test_a_corrected_job_that_keeps_its_log_repeats_no_committed_window():
    world = failed_after_pinning()
    assert world.job().run(progress=False).window_ids == range(2, 3)


@pytest.mark.parametrize(("is_same_log", "window_id"), [(False, 2), (False, 3), (True, 3)])
def test_the_number_in_a_fence_does_not_count_as_a_committed_window(is_same_log, window_id):
    world = failed_after_pinning()
    leave_fences(world, "ab", opened_log(world).header.log_id if is_same_log else "new", window_id)
    world.run().has("one")


def test_a_job_can_be_corrected_although_its_sinks_cannot_be_cleared():
    class Lasting(Table):
        def clearing(self, *, keeps_rows):
            return None

    replace(failed(), table=Lasting).run().has("one")


def test_a_corrected_job_changes_nothing_if_another_driver_logs_a_window_meanwhile():
    def log_a_window():
        with world.job("wrong").open(None) as other:
            other.next()

    world = World().run("wrong").add("one")
    before = ledgers(world)
    job = world.job()
    before_first_call(job.inputs["lines"], "cannot_repeat", log_a_window)
    with pytest.raises(Fenced):
        job.run(progress=False)
    assert ledgers(world) == before


def test_a_failed_replay_reports_its_own_error_if_the_sinks_cannot_be_opened_again():
    class Lost(Table):
        def stage(self, window, frame):
            self.open = raising(BadArgument(argument="url", value="", allowed="It is gone"))
            super().stage(window, frame)

    with pytest.raises(BadArgument, match="no such column"):
        replace(failed(), table=Lost).run("wrong")


# ----------------------------------------------------------------------------
# The sinks


class Folder(Table):
    """Takes another mode only while it has no rows, as a folder takes another format."""

    def adopt(self, before, after):
        if self.rows and before.identity != after.identity:
            raise UNFIT
        super().adopt(before, after)


def folder_job(world, folder, file_format, schema=SCHEMA):
    inputs = {"lines": world.kind(world.source, schema=schema)}
    sinks = {"out": FileSink(folder / "out", format=file_format)}
    return Pipeline("job", inputs=inputs, sinks=sinks, log=WindowLog(world.log))


def published(folder):
    return sorted(folder.glob("out/window_id=*/[!_.]*"))


@pytest.mark.parametrize("has_header", [True, False])
def test_a_start_over_lets_a_folder_take_other_types_and_another_format(tmp_path, has_header):
    world = World().add("one")
    folder_job(world, tmp_path, "parquet").run(progress=False)
    if not has_header:
        without_header(world)
    world.source = [[("two", ["a list"])]]
    job = folder_job(world, tmp_path, "json", "word string, count array<string>")
    job.start_over(apply=True)
    job.run(progress=False)
    assert [json.loads(file.read_text())["word"] for file in published(tmp_path)] == ["two"]


def test_a_full_load_that_a_target_refuses_leaves_the_earlier_job_intact():
    world = replace(loaded(), table=Folder)
    replace(world, kind=Whole).fail("overwrite")
    world.run().has("one", "two", "three")


def interrupted_start_over():
    world = loaded()
    job = world.job()
    job.sinks["b"].clearing = lambda keeps_rows: (["all rows"], raising(Crash("killed")))
    with pytest.raises(Crash):
        job.start_over(apply=True)
    return world


def test_the_sink_that_commits_first_stays_fenced_until_the_others_are_cleared():
    assert fence_purpose(ledgers(interrupted_start_over())[0]) == STARTS_OVER


def test_a_start_over_does_not_clear_what_a_later_one_has_reloaded():
    world = loaded()
    job = world.job()
    before_first_call(job.parts.log, "mark", lambda: (start_over(world), world.run()))
    with pytest.raises(Fenced):
        job.start_over(apply=True)
    world.has("one", "two", "three")


@pytest.mark.parametrize("error", [OUTAGE, Fenced(pipeline="job", evidence="it has committed")])
def test_a_ledger_that_is_busy_or_away_is_not_taken_for_a_damaged_one(error):
    world = loaded()
    job = world.job()
    job.sinks["a"].held = raising(error)
    with pytest.raises(type(error)):
        job.start_over(apply=True)
    world.run().has("one", "two", "three")


# ----------------------------------------------------------------------------
# An input that removes what it reads


class Restored(Words, ShowsPastData):
    is_consumed = True
    loss = ""

    def find_past_data(self, position, *, counts_records):
        return PastData(self.loss, recognised=1, doubtful=0, may_have_more=False)


def test_a_job_starts_over_once_all_that_it_has_removed_is_back():
    world = replace(loaded(), kind=Restored)
    start_over(world)
    world.has()
    world.run().has("one", "two", "three")


def test_a_sink_knows_of_the_start_over_while_the_removed_data_is_sought():
    job = replace(loaded(), kind=Restored).job()
    sink = job.sinks["a"]
    open_sink, contexts = sink.open, []

    def open_and_note(context):
        contexts.append(context)
        open_sink(context)

    sink.open = open_and_note
    job.start_over()
    assert [context.starts_over for context in contexts] == [True, True]


@pytest.mark.parametrize("trouble", ["loss", "log", "ledger"])
def test_no_row_is_deleted_unless_all_that_was_removed_is_known_to_be_back(trouble):
    world = replace(loaded(), kind=Restored)
    job = world.job()
    if trouble == "loss":
        job.inputs["lines"].loss = "lacks a file"
    elif trouble == "log":
        without_header(world)
    else:
        job.sinks["b"].held = raising(UNFIT)
    with pytest.raises(CannotStartOver, match="it removes what it reads"):
        job.start_over(apply=True)
    world.has("one", "two")


def test_a_start_over_does_not_report_missing_files_that_it_would_delete(tmp_path, capsys):
    world = World(Restored).add("one").add("two")
    folder_job(world, tmp_path, "csv").run(progress=False)
    shutil.rmtree(published(tmp_path)[-1].parent)
    capsys.readouterr()
    folder_job(world, tmp_path, "csv").start_over()
    assert capsys.readouterr().err == ""


def test_a_queue_does_not_complete_the_start_over_of_an_earlier_input():
    world = interrupted_start_over()
    job = world.job()
    job.inputs["lines"].is_consumed = True
    with pytest.raises(CannotStartOver, match="it removes what it reads"):
        job.start_over(apply=True)
    world.has("one", "two")


def test_a_window_that_removes_data_after_the_survey_stops_the_start_over():
    world = replace(loaded(), kind=Restored)
    job = world.job()
    before_first_call(job.sinks["a"], "clearing", world.run)
    with pytest.raises(Fenced):
        job.start_over(apply=True)
    world.has("one", "two", "three")


# ----------------------------------------------------------------------------
# Connections


def connecting(kind, connections):
    """Return a subclass that connects in `open`, and would forget an earlier connection."""

    class Connected(kind):
        connection = None

        def open(self, context):
            self.connection = object()
            connections.add(self.connection)
            super().open(context)

        def close(self):
            connections.discard(self.connection)
            super().close()

    return Connected


def correct_with_state(world, connections):
    state = connecting(StorageState, connections)(SCHEMA, storage=MemoryStorage())
    more = {"transform": lambda lines, state: (lines, state.replace(lines)), "state": state}
    with suppress(BadArgument):
        world.run("wrong", **more)
    world.run(**more).has("one")


WAYS = {
    "correction": correct_with_state,
    "failed replay": lambda world, _: world.fail("wrong").fail("wrong"),
    "unusable log": lambda world, _: without_header(
        replace(world, kind=Whole).run("overwrite")
    ).run("overwrite"),
    "start-over": lambda world, _: start_over(replace(world, kind=Restored).run()),
}


@pytest.mark.parametrize("way", WAYS)
def test_beginning_anew_leaves_no_connection_open(way):
    connections = set()
    WAYS[way](World(table=connecting(Table, connections)).add("one"), connections)
    assert not connections
