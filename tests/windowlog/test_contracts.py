"""Connectors work whether or not they inherit from the base classes."""

from windowlog.contracts import Input, Sink, Storage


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
