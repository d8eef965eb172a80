"""Each optional hook of version 0.4.0 works in each form of connector that it allowed."""

from types import SimpleNamespace

import pytest

from connectors import ChangeInput, FileInput, KafkaInput, KafkaSink, RabbitInput, TableInput
from file_sink import FileSink
from jdbc_sink import JdbcSink
from lake_sink import DeltaSink, IcebergSink
from tests.windowed.made import pipeline, rows
from windowed_base.contracts import Input, RecordCounts, Sink, TargetColumns, has_ability
from windowed_base.contracts.abilities import Ability
from windowed_base.contracts.base import required_methods
from windowed_base.contracts.released import read_record_counts
from windowlog import contracts

# Each hook with its arguments and its default answer, as released. These tables must never change.
INPUT_HOOKS = {
    "cannot_repeat": ("", None),
    "change_schema": ("to after held", None),
    "clashes": ("other", None),
    "duplicate_count": ("", 0),
    "explain": ("error", None),
    "extends": ("earlier", False),
    "folders": ("", ()),
    "frames_at": ("position", None),
    "held_back_bytes": ("position", None),
    "is_withdrawn": ("plan", False),
    "knows_columns": ("plan", True),
    "lag_behind": ("after bounds", None),
    "left_out_count": ("", 0),
    "may_lack_records": ("plan skips", None),
    "mixes": ("name", False),
    "news": ("plan skips", {}),
    "original": ("frame position", None),
    "original_frames": ("position", ()),
    "piece": ("plan name", None),
    "preflight": ("findings after bounds", True),
    "read_aside": ("plan skips", NotImplementedError),
    "read_batches": ("plan skips", None),
    "read_frames": ("plan skips", NotImplementedError),
    "reads": ("path", False),
    "reads_differently": ("plan", None),
    "recognised": ("", None),
    "record_count": ("", None),
    "release_windows": ("window_id", None),
    "removal": ("position", (["this input keeps nothing at its source"], None)),
    "reread": ("plan name after", None),
    "schema_at": ("position", None),
    "set_aside_count": ("", 0),
    "standing": ("position", None),
    "take_rows": ("frame", None),
    "watch": ("wake", False),
    "withdraw": ("plan after", None),
}
SINK_HOOKS = {
    "announce": ("window news", None),
    "applies_changes": ("table", False),
    "cannot_redo": ("", "it does not implement Sink.redo"),
    "cannot_replace": ("", "it does not keep the rows of each window apart"),
    "clearing": ("keeps_rows", None),
    "files": ("", ()),
    "folders": ("", ()),
    "follows_migrations": ("table", False),
    "free_from": ("", 0),
    "held_counts": ("", None),
    "held_row_count": ("", None),
    "idle": ("", None),
    "mirrored": ("table schema", None),
    "place": ("", None),
    "preflight": ("findings window rows", None),
    "redo": ("window", NotImplementedError),
    "redo_number": ("", NotImplementedError),
    "replace_rows": ("window", NotImplementedError),
    "roll_up": ("", None),
    "stage_batches": ("window batches", False),
    "stored_rows": ("window_id table", NotImplementedError),
    "target_columns": ("table", TargetColumns()),
}
HOOKS = {Input: INPUT_HOOKS, Sink: SINK_HOOKS}
COUNTS = {"record_count": "records", "set_aside_count": "set_aside", "left_out_count": "left_out"}
BUILT_IN = {
    Input: [ChangeInput, FileInput, KafkaInput, RabbitInput, TableInput],
    Sink: [DeltaSink, FileSink, IcebergSink, JdbcSink, KafkaSink],
}
every_hook = pytest.mark.parametrize(
    ("interface", "hook"), [(interface, hook) for interface in HOOKS for hook in HOOKS[interface]]
)


class BareInput(Input):
    pass


class BareSink(Sink):
    def identity(self):
        return contracts.SinkIdentity("nowhere", "append")


BARE = {Input: BareInput, Sink: BareSink}


# Each form returns a connector like `inner`, whose hook returns `change(the original hook)`.


def subclass(inner, hook, change):
    def override(self, **_):
        return change(getattr(super(type(self), self), hook))

    inner.__class__ = type("Subclass", (type(inner),), {hook: override})
    return inner


def patched_instance(inner, hook, change):
    original = getattr(inner, hook)
    setattr(inner, hook, lambda **_: change(original))
    return inner


def plain_object(inner, hook, change):
    interface = Input if isinstance(inner, Input) else Sink
    methods = {name: getattr(inner, name) for name in required_methods(interface)}
    methods[hook] = lambda **_: change(getattr(inner, hook))
    return SimpleNamespace(**methods)


def wrapper(inner, hook, change):
    return patched_instance(Forwarding(inner), hook, change)


def wrapped_subclass(inner, hook, change):
    return Forwarding(subclass(inner, hook, change))


class Forwarding:
    def __init__(self, inner):
        self.inner = inner

    def __getattr__(self, name):
        return getattr(self.inner, name)


every_form = pytest.mark.parametrize(
    "form", [subclass, patched_instance, plain_object, wrapper, wrapped_subclass]
)


def abilities_of(interface):
    """Return the core's abilities for the interface, and those of add-ons with a released hook."""
    offered = [getattr(contracts, name) for name in contracts.__all__]
    abilities = [ability for ability in Ability.__subclasses__() if ability in offered]
    hooks = set(HOOKS[interface])
    return [
        ability
        for ability in abilities
        if ability.__module__.endswith(f"{interface.__name__.lower()}_abilities")
        or (ability.__module__.endswith(".abilities") and hooks & {*vars(ability)})
    ]


def ask_as_the_kit_does(interface, connector, hook):
    connector = interface.adapt(connector)
    if hook in COUNTS:
        return getattr(read_record_counts(connector), COUNTS[hook])
    if hook not in vars(interface):
        [ability] = [ability for ability in abilities_of(interface) if hook in vars(ability)]
        assert has_ability(connector, ability)
    return getattr(connector, hook)()


@every_form
@every_hook
def test_an_override_is_used_and_can_call_the_released_default(interface, hook, form):
    names, default = HOOKS[interface][hook]
    arguments = dict.fromkeys(names.split())
    if "findings" in arguments:
        arguments["findings"] = SimpleNamespace(add=lambda *_: None)

    def change(original):
        try:
            return "changed", original(**arguments)
        except NotImplementedError:
            return "changed", NotImplementedError

    connector = form(BARE[interface](), hook, change)
    assert ask_as_the_kit_does(interface, connector, hook) == ("changed", default)


@every_form
@every_hook
def test_a_built_in_connector_has_the_hook_and_takes_an_override(interface, hook, form):
    for built_in in BUILT_IN[interface]:
        # These connectors are not open, so they have nothing to count.
        idle = type("Idle", (built_in,), {"record_counts": lambda _: RecordCounts()})
        assert callable(getattr(built_in, hook))
        connector = form(object.__new__(idle), hook, lambda _: "changed")
        assert ask_as_the_kit_does(interface, connector, hook) == "changed"


@pytest.mark.parametrize("interface", HOOKS)
def test_the_released_defaults_give_no_ability(interface):
    for connector in (BARE[interface](), Forwarding(BARE[interface]()), object()):
        for ability in abilities_of(interface):
            assert not has_ability(interface.adapt(connector), ability)


@every_form
@pytest.mark.parametrize(
    ("hook", "expected"),
    [("record_count", (12, 0, 0)), ("set_aside_count", (2, 10, 0)), ("left_out_count", (2, 0, 10))],
)
def test_a_run_reports_a_count_that_was_changed(form, hook, expected):
    inner = rows(["a", "b"])
    inner.record_counts = lambda: RecordCounts(records=2)
    summary = pipeline(form(inner, hook, lambda original: original() + 10)).run(None)
    assert (summary.records, summary.set_aside, summary.left_out) == expected


def test_a_built_in_input_answers_a_subclass_that_asks_for_single_counts(tmp_path):
    answers = []

    class Asking(FileInput):
        def verify(self, plan, skips):
            super().verify(plan, skips)
            answers.append([getattr(self, hook)() for hook in COUNTS])

    (tmp_path / "words.txt").write_text("a\nb\nc\n")
    pipeline(Asking(tmp_path)).run(None)
    assert answers == [[3, 0, 0]]


def test_a_plain_object_may_borrow_the_single_counts_of_another_input():
    inner = BareInput()
    inner.record_counts = lambda: RecordCounts(records=5, set_aside=2, left_out=1)
    borrower = SimpleNamespace(**{hook: getattr(inner, hook) for hook in COUNTS})
    assert read_record_counts(Input.adapt(borrower)) == RecordCounts(5, 2, 1)


def test_record_count_is_not_called_without_verify():
    source = subclass(BareInput(), "record_count", lambda _: pytest.fail("It was called."))
    assert read_record_counts(source, is_verified=False) == RecordCounts()


def test_the_built_in_connectors_declare_their_abilities():
    undeclared = [
        (built_in, ability)
        for interface in BUILT_IN
        for built_in in BUILT_IN[interface]
        for ability in abilities_of(interface)
        if has_ability(built_in, ability) != issubclass(built_in, ability)
    ]
    # KafkaSink only gives its own reason for refusing a redo.
    assert undeclared == [(KafkaSink, contracts.RedoesRuns)]


@pytest.mark.parametrize("its_own", [{"a.csv": 3}, lambda self: {"a.csv": 3}])
def test_a_released_input_may_have_its_own_record_counts(its_own):
    members = {"record_counts": its_own, "record_count": lambda self: 3}
    assert read_record_counts(type("Released", (Input,), members)()) == RecordCounts(records=3)
