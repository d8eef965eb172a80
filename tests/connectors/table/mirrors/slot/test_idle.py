"""When an idle mirror advances its slot. test_failover.py shows what that does for a standby."""

from types import SimpleNamespace

import pytest

from connectors.table.mirrors.slot import idle, stream
from connectors.table.mirrors.slot.server import Server
from tests.connectors.table.gear import ask
from tests.connectors.table.mirrors.slot.test_stream import (
    CONFIRMED,
    END,
    configured,
    insert,
    until,
)

OTHER_TABLE = "INSERT INTO other VALUES (1)"
# Like the server's own upkeep after any write, this moves its log without a transaction.
UPKEEP = "CHECKPOINT"
# Each step has the seconds that pass, a statement, and the layouts in which the slot then advances.
STEPS = [
    (29, OTHER_TABLE, ()),
    (1, None, ("elsewhere", "sink", "log")),
    (30, None, ()),
    (30, UPKEEP, ("elsewhere",)),
    (30, OTHER_TABLE, ("elsewhere", "sink", "log")),
    (20, insert(1), ("elsewhere", "sink", "log", "plain slot")),
    (30, None, ()),
    (0, insert(2), ("elsewhere", "sink", "log", "plain slot")),
    (29, OTHER_TABLE, ()),
    (1, None, ("elsewhere", "sink", "log")),
]


@pytest.mark.parametrize("layout", ["elsewhere", "sink", "log", "plain slot"])
def test_a_failover_slot_follows_the_writes_of_others_every_30_seconds(
    mirror, logical, monkeypatch, tmp_path, layout
):
    """The layout names the part of the job that is on the source's server."""

    def find_slot(*arguments, find=Server.find_slot, **options):
        slot = find(*arguments, **options)
        return slot and slot._replace(fails_over=layout != "plain slot")

    def number(query):
        return mirror.change(query)[0][0]

    clock = SimpleNamespace(now_s=0, monotonic=lambda: clock.now_s)
    monkeypatch.setattr(idle, "time", clock)
    monkeypatch.setattr(stream, "_FLUSH", "SELECT true")  # On a slow machine, it takes an id.
    monkeypatch.setattr(Server, "find_slot", find_slot)
    mirror.target = f"sqlite:///{tmp_path}/copy.db"
    if layout != "elsewhere":
        setattr(mirror, "log" if layout == "log" else "target", logical.create_database())
    mirror.change("CREATE TABLE other (id int)")
    mirror.run()
    pipeline = mirror.pipeline()
    with configured(mirror, "autovacuum", "off"), pipeline.open(None) as run:
        for seconds, statement, layouts in STEPS:
            clock.now_s += seconds
            if statement:
                mirror.change(statement)
            confirmed_lsn = number(CONFIRMED)
            window = run.next()
            is_expected = layout in layouts
            if layout == "elsewhere" and seconds == 30:  # The server may do its upkeep at any time.
                is_expected |= window is not None and number(END) > confirmed_lsn
            assert (window is not None) == is_expected, (clock.now_s, statement)
            if window is not None:
                assert number(CONFIRMED) == confirmed_lsn, "no sink holds the window yet"
                run.hold(window, {"copy": dict(window.frames)})
                end_lsn = pipeline.inputs["changes"]._committed.lsn
                assert end_lsn > confirmed_lsn
                until(lambda lsn=end_lsn: number(CONFIRMED) == lsn)
    assert ask(mirror.target, "SELECT id FROM orders ORDER BY 1") == [(1,), (2,)]
