"""Connectors work whether or not they inherit from the base classes."""

import pytest

from windowed_base.contracts import Input, Sink, Storage, bypassed_hold
from windowed_base.contracts.base import required_methods
from windowlog import contracts


class PlainSink:
    """Has the required methods and one hook, and inherits nothing."""

    def free_from(self):
        return 7

    def close(self):
        return "closed"

    identity = open = held = target = adopt = prepare = stage = hold = abandon = committed = close


class PartialSink(Sink):
    pass


def test_a_class_with_the_required_methods_is_an_instance_of_that_interface_only():
    assert isinstance(PlainSink(), Sink)
    assert not isinstance(PlainSink(), Input | Storage | PartialSink)


def test_an_adapted_connector_keeps_its_own_hooks_and_gains_the_defaults():
    sink = Sink.adapt(PlainSink())
    assert (sink.close(), sink.free_from()) == ("closed", 7)
    assert (sink.tables, sink.files(), sink.place()) == ((), (), None)
    assert Sink.adapt(sink) is sink


def test_a_subclass_may_leave_out_methods_and_needs_no_adapter():
    sink = PartialSink()
    assert sink.close() is None
    assert Sink.adapt(sink) is sink


def test_missing_methods_are_named(monkeypatch):
    monkeypatch.delattr(PlainSink, "hold")
    assert Sink.missing_methods(PlainSink()) == ["hold"]


ABILITIES = [
    (Sink, contracts.RedoesRuns, ["cannot_redo", "redo"]),
    (
        Sink,
        contracts.ReplacesWindows,
        ["cannot_replace", "redo_number", "stored_rows", "replace_rows"],
    ),
    (Sink, contracts.MirrorsChanges, ["mirrored"]),
    (Sink, contracts.FollowsSource, ["follows_migrations", "announce"]),
    (Sink, contracts.StagesBatches, ["stage_batches"]),
    (Sink, contracts.RollsUp, ["roll_up"]),
    (Sink, contracts.KnowsColumns, ["target_columns"]),
    (Sink, contracts.StartsOver, ["clearing"]),
    (Input, contracts.ReadsBatches, ["read_batches"]),
    (Input, contracts.ReportsNews, ["news"]),
    (Input, contracts.InfersSchema, ["schema_at", "change_schema"]),
]


@pytest.mark.parametrize(("interface", "ability", "names"), ABILITIES)
def test_an_ability_needs_all_of_its_methods(interface, ability, names):
    for bases in ((interface, ability), (ability, interface)):
        type("Whole", bases, dict.fromkeys(names, print))
        for name in names:
            with pytest.raises(TypeError, match=f"Half inherits .* lacks these methods: {name}\\."):
                type("Half", bases, dict.fromkeys(set(names) - {name}, print))


@pytest.mark.parametrize(("interface", "ability", "names"), ABILITIES)
def test_a_connector_may_override_one_hook_without_naming_its_ability(interface, ability, names):
    whole = type("Whole", (interface, ability), dict.fromkeys(names, print))
    for name in names:
        for base in (interface, whole, object):
            connector = interface.adapt(type("Own", (base,), {name: lambda _: "own"})())
            assert getattr(connector, name)() == "own"
            assert all(callable(getattr(connector, other)) for other in names)


def test_super_still_gives_the_released_defaults():
    sink = super(PartialSink, PartialSink())
    assert sink.cannot_redo() == "it does not implement Sink.redo"
    assert sink.cannot_replace() == "it does not keep the rows of each window apart"
    assert sink.stage_batches(None, iter(())) is False
    assert sink.roll_up() is sink.mirrored(None, None) is None
    with pytest.raises(NotImplementedError):
        sink.redo(None)
    own = type("Own", (Input,), {})
    source = super(own, own())
    assert source.read_batches(None, ()) is source.schema_at(None) is None
    assert source.change_schema(None, None, None) is None


def test_a_mixin_that_overrides_nothing_hides_no_ability():
    other = type("Other", (Sink,), {"stage_batches": print})
    assert type("Mixed", (PartialSink, other), {}).stage_batches is print
    assert bypassed_hold(PartialSink()) is None


def test_the_released_names_still_import():
    names = """Batches Checkpoint Frame Input InputContext Memory Original Output Recorder RollUp
        STATE Schema Sink SinkContext Staged StateContext StateStore Storage bypassed_hold
        has_fitting_preflight required takes_input_rows"""
    assert set(names.split()) <= set(dir(contracts))


@pytest.mark.parametrize(
    ("interface", "part", "whole"),
    [
        (Input, contracts.ReportsNews, contracts.FeedsMirror),
        (Sink, contracts.FollowsSource, contracts.MirrorsChanges),
    ],
)
def test_a_connector_with_a_merged_ability_has_the_whole_one(interface, part, whole):
    methods = dict.fromkeys(required_methods(part), print)
    assert contracts.has_ability(type("Released", (interface, part), methods)(), whole)
    assert not contracts.has_ability(type("Bare", (interface,), {})(), whole)
