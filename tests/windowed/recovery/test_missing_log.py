"""When a refusal suggests keeping the log in a sink's database."""

from __future__ import annotations

from dataclasses import replace

import pytest

from tests.windowlog.drafts import PIPELINE, begun, draft
from windowed.model.components import Components, Guard
from windowed.recovery.evidence import Evidence
from windowed.recovery.facts import read_facts
from windowed.recovery.table import consult_table, refusal_error
from windowed.testing import ListSink
from windowed_base.contracts import SinkContext
from windowed_base.model.location import ResolvedLocation
from windowed_base.model.wiring import Held
from windowlog.log import WindowLog
from windowlog.storage.local import LocalStorage
from windowlog.storage.memory import MemoryStorage

# These are only words for the message. Nothing connects to them.
ADDRESSES = [None, "sqlite:////data/shop.db", "postgresql:///shop", "mysql:///crm"]


class _PlacedSink(ListSink):
    def __init__(self, address):
        super().__init__()
        self.location = ResolvedLocation(address) if address else None


class _Locating(Guard):
    def locate_sink(self, sink):
        return sink.location


@pytest.mark.parametrize(
    ("case", "addresses", "suggested"),
    [
        ("gone", ADDRESSES, "postgresql:///shop"),
        ("gone", ADDRESSES[:2], ""),
        ("replaced", ADDRESSES, ""),
        ("nearby", ADDRESSES, ""),
        ("not a folder", ADDRESSES, ""),
    ],
)
def test_a_database_server_is_suggested_only_for_a_log_folder_that_is_gone(
    tmp_path, case, addresses, suggested
):
    sinks = {f"sink{number}": _PlacedSink(address) for number, address in enumerate(addresses)}
    identities = {name: sink.identity() for name, sink in sinks.items()}
    earlier = LocalStorage(tmp_path / "moved") if case == "nearby" else MemoryStorage()
    window = begun(earlier, 0).append(replace(draft(1), sinks=identities))
    for name, sink in sinks.items():
        sink.open(SinkContext(PIPELINE, name, window.log_id, "run-a"))
        sink.adopt(None, Held(window.log_id, 1, window.digest, "run-a", identities[name]))
    storage = MemoryStorage() if case == "not a folder" else LocalStorage(tmp_path / "log")
    if case == "replaced":
        begun(storage, 0)

    log = WindowLog(storage)
    log.open(PIPELINE, "run-b")
    components = Components(PIPELINE, {}, sinks, log, "job:pipeline", guard=_Locating())
    facts = read_facts(log, {}, sinks)
    error = refusal_error(components, facts, consult_table(facts), Evidence())

    assert error.values["log_server"] == suggested
    assert ("keeps no files between runs" in str(error)) is bool(suggested)
