"""What the inputs and sinks learn about their pipeline when they are opened."""

from dataclasses import replace
from itertools import product

import pyarrow
import pytest

from tests.windowed.made import SCHEMA, pipeline
from windowed.engine import lifecycle
from windowed.model.components import Components
from windowed.testing.fakes import ListSink, RowsInput, StorageState
from windowed_base.clients.folders import remember_folder
from windowed_base.contracts import KnowsColumns, PublishesLater, ReadsFrames
from windowed_base.messages.caller import caller, calling
from windowed_base.messages.errors import BadArgument, FolderAway
from windowed_base.model.policy import WITH_TRANSFORM, WITHOUT_TRANSFORM
from windowed_base.model.special_kinds import Special
from windowed_base.model.wiring import TargetColumns
from windowed_base.retries.waiting import Waits
from windowed_base.rows.column_choice import ColumnChoice
from windowlog.log import WindowLog


class Source(RowsInput):
    """Keeps its context."""

    def __init__(self, **options):
        super().__init__([[("a", 1)]], schema=SCHEMA, **options)

    def open(self, context):
        super().open(context)
        self.context = context


class Target(ListSink, KnowsColumns):
    """Keeps its context, and is connected from a question about its columns until `idle`."""

    context = None
    is_connected = False

    def __init__(self, **attributes):
        super().__init__()
        vars(self).update(attributes)

    def open(self, context):
        super().open(context)
        self.context = context

    def target_columns(self, table):
        self.is_connected = True
        return TargetColumns({"order_id": pyarrow.int32(), "item_id": pyarrow.int64()})

    def idle(self):
        self.is_connected = False


def components_of(source, sinks=None, **settings):
    sinks = sinks or {"out": Target()}
    return Components("made", {"lines": source}, sinks, WindowLog.in_memory(), "job", **settings)


def open_all(components, **options):
    """Open the components as a run does, and return the input's context."""
    facts = lifecycle.open_and_read(components, "run")
    lifecycle.create_ledgers(components, facts, "run")
    lifecycle.open_inputs(components, None, **options)
    return components.inputs["lines"].context


def test_an_input_may_replay_other_rows_only_for_one_sink_without_state_or_kept_windows():
    inexact = []
    for sink_count, has_state, keep in product([1, 2, 3], [False, True], [0, 1, 2]):
        sinks = {f"out{number}": Target() for number in range(sink_count)}
        store = StorageState(SCHEMA) if has_state else None
        if not open_all(components_of(Source(), sinks, store=store, keep=keep)).replays_exactly:
            inexact.append((sink_count, has_state, keep))
    assert inexact == [(1, False, 0)]


@pytest.mark.parametrize(("names", "is_sole"), [("a", True), ("ab", False), ("abc", False)])
def test_a_sink_learns_whether_it_is_the_only_one(names, is_sole):
    sinks = {name: Target() for name in names}
    open_all(components_of(Source(), sinks))
    assert {sink.context.is_sole for sink in sinks.values()} == {is_sole}


@pytest.mark.parametrize("is_copy", [False, True])
def test_inputs_and_sinks_learn_whether_there_is_a_transform(is_copy):
    source = Source()
    sink = Target()
    options = {"transform": None} if is_copy else {}
    pipeline(source, {"out": sink}, **options).run(None, progress=False)
    assert (source.context.is_copy, sink.context.is_copy) == (is_copy, is_copy)


@pytest.mark.parametrize(
    ("state", "has_timers"), [(None, False), ({}, False), ({"expire_at": "due"}, True)]
)
def test_an_input_learns_whether_the_state_has_timers(state, has_timers):
    store = None if state is None else StorageState("id bigint, due timestamp", key="id", **state)
    assert open_all(components_of(Source(), store=store)).has_timers is has_timers


def test_only_a_sink_that_can_publish_later_learns_of_the_service():
    class Later(Target, PublishesLater):
        def publish_due(self, within_s):
            pass

    service = object()
    sinks = {"later": Later(), "plain": Target()}
    open_all(components_of(Source(), sinks, service=service))
    assert (sinks["later"].context.service, sinks["plain"].context.service) == (service, None)


@pytest.mark.parametrize(("redo", "may_refuse"), [(0, True), (1, False)])
def test_only_a_redo_may_write_to_an_emptied_table_without_asking(redo, may_refuse):
    sink = Target()
    components = components_of(Source(), {"out": sink})
    components.log.open("made", "run")
    lifecycle.open_sinks(components, "run", None, redo=redo)
    assert callable(sink.context.refuse_emptied) is may_refuse


@pytest.mark.parametrize(("held", "event"), [({}, "1"), ({"a": 0}, "1"), ({"a": 5, "b": 4}, "5")])
def test_an_accepted_event_is_the_first_window_that_some_sink_lacks(held, event):
    with calling():
        lifecycle.note_next_window(held)
        assert caller().acceptance.event == event


LACKS = Special.UNFIT | Special.FAR_YEAR | Special.NAN


@pytest.mark.parametrize(
    ("policy", "has_dead_letters", "sets_aside", "expected"),
    [
        (WITHOUT_TRANSFORM, False, False, LACKS),
        (WITHOUT_TRANSFORM, False, True, LACKS),
        (WITHOUT_TRANSFORM, True, False, Special.UNFIT),
        (WITHOUT_TRANSFORM, True, True, LACKS),
        (WITH_TRANSFORM, False, False, Special.UNFIT | Special.FAR_YEAR),
    ],
)
def test_an_input_keeps_back_the_values_that_nobody_after_it_can_handle(
    policy, has_dead_letters, sets_aside, expected
):
    """Dead letters take any value that Arrow holds, and a transform any that Python holds."""
    source = Source(rejects=[] if sets_aside else None)
    sinks = {"out": Target(lacks=LACKS, has_dead_letters=has_dead_letters)}
    assert open_all(components_of(source, sinks, policy=policy)).lacks == expected


def test_an_input_keeps_back_what_any_sink_of_its_rows_lacks():
    sinks = {
        "one": Target(lacks=Special.NAN),
        "two": Target(lacks=Special.NUL),
        "lines_rejects": Target(lacks=Special.INFINITY),
    }
    components = components_of(Source(rejects=[]), sinks, policy=WITHOUT_TRANSFORM)
    assert open_all(components).lacks == Special.NAN | Special.NUL


def test_a_transform_gets_each_column_in_its_own_type_even_if_the_sink_takes_anything():
    sinks = {"out": Target(lacks=Special.NONE)}
    assert open_all(components_of(Source(), sinks)).lacks == Special.UNFIT


@pytest.mark.parametrize("read_only", [False, True])
def test_only_a_run_saves_an_inputs_memory_and_stays_connected_to_its_sinks(read_only):
    sink = Target()
    components = components_of(Source(), {"out": sink}, policy=WITHOUT_TRANSFORM)
    context = open_all(components, read_only=read_only)
    context.memory.save(1, b"seen")
    assert context.target().types
    assert components.log.memory("lines").newest() == (None if read_only else (1, b"seen"))
    assert (context.in_run, sink.is_connected) == (not read_only, not read_only)


def test_an_input_records_with_the_recorder_of_its_run():
    components = components_of(Source())
    recorder = components.log.recorder("run")
    assert open_all(components, recorder=recorder).recorder is recorder


def test_an_input_can_record_rows_outside_a_run():
    recorder = open_all(components_of(Source()), read_only=True).recorder
    rows = pyarrow.table({"word": ["a"]})
    assert recorder.rows(recorder.record(rows)) == rows


RENAMES = {"orders.id": "order_id", "items.id": "item_id"}


def test_an_input_sees_a_renamed_column_of_its_target_under_the_sources_name():
    source = Source()
    source.column_choice = ColumnChoice(rename=RENAMES, table_of={"": "orders"}.__getitem__)
    context = open_all(components_of(source, policy=WITHOUT_TRANSFORM))
    assert context.target().types["id"] == pyarrow.int32()


def test_each_frame_sees_its_target_by_the_renames_of_its_own_table():
    class Tables(Source, ReadsFrames):
        named_frames = ("orders", "items")
        column_choice = ColumnChoice(rename=RENAMES)

        def read_frames(self, plan, skips):
            return {}

    sinks = {"orders": Target(), "items": Target()}
    context = open_all(components_of(Tables(), sinks, policy=WITHOUT_TRANSFORM))
    assert context.target_of("orders").types["id"] == pyarrow.int32()
    assert context.target_of("items").types["id"] == pyarrow.int64()


def test_an_input_that_was_a_dimension_is_not_opened_as_an_ordinary_one():
    """The log has no position of the input's own."""
    log = WindowLog.in_memory()
    pipeline(Source(dimension=True), log=log).run(None, progress=False)
    components = replace(components_of(Source()), log=log)
    lifecycle.open_and_read(components, "run")
    with pytest.raises(BadArgument, match="is a dimension in this log"):
        lifecycle.open_inputs(components, None)


def test_a_service_opens_no_sink_while_a_folder_is_away(tmp_path):
    """The sink would find no ledger, as before a first run."""
    folder = tmp_path / "target"
    folder.mkdir()
    sink = Target()
    with calling(waits=Waits(is_service=True)):
        remember_folder(str(folder))
        folder.rmdir()
        with pytest.raises(FolderAway):
            lifecycle.choose_start(components_of(Source(), {"out": sink}), "run")
    assert sink.context is None
