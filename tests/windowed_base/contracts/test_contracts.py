"""Connectors work whether or not they inherit from the base classes."""

import pytest

from windowed_base.contracts import Input, Sink, Storage, bypassed_hold
from windowed_base.contracts.sink import modes_of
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
    assert (sink.tables, sink.place()) == ((), None)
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
    (Sink, contracts.MirrorsChanges, ["mirrored", "follows_migrations", "announce"]),
    (Sink, contracts.StagesBatches, ["stage_batches"]),
    (Sink, contracts.RollsUp, ["roll_up"]),
    (Sink, contracts.KnowsColumns, ["target_columns"]),
    (Sink, contracts.StartsOver, ["clearing"]),
    (Input, contracts.ReadsBatches, ["read_batches"]),
    (Input, contracts.FeedsMirror, ["frames_at", "original_frames", "original", "news"]),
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
def test_a_connector_has_an_unnamed_ability_only_with_all_of_its_methods(interface, ability, names):
    def has_it(methods, base):
        connector = type("Own", (base,), dict.fromkeys(methods, print))()
        return contracts.has_ability(interface.adapt(connector), ability)

    for base in (interface, object):
        assert has_it(names, base)
        assert not any(has_it(set(names) - {name}, base) for name in names)


def test_a_mixin_that_overrides_nothing_hides_no_ability():
    other = type("Other", (Sink,), {"stage_batches": print})
    assert type("Mixed", (PartialSink, other), {}).stage_batches is print
    assert bypassed_hold(PartialSink()) is None


@pytest.mark.parametrize(
    ("tables", "expected"), [((), ["mode of None"]), (("a", "b"), ["mode of a", "mode of b"])]
)
def test_a_sink_has_a_mode_for_each_table_or_one_for_its_sole_target(tables, expected):
    members = {"tables": tables, "mode_of_table": lambda _, table: f"mode of {table}"}
    assert modes_of(type("Own", (Sink,), members)()) == expected
