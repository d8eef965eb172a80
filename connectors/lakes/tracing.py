"""Reads from a lake table's own ledger of which database table it is a copy."""

from __future__ import annotations

import json
from contextlib import suppress
from typing import TYPE_CHECKING

from windowed_addons.ownership.abilities import StoredClaim, Trace
from windowed_base.model.location import NO_DATABASE
from windowed_base.model.wiring import held_from_json

if TYPE_CHECKING:
    from .table import Table


def trace_table(table: Table) -> Trace:
    """Return the claims on a lake table, as lake_sink/ledger.py stores them."""
    claims = []
    with suppress(Exception):  # The input needs no ledger, and a read reports any other trouble.
        for entry in map(json.loads, table.ledger_entries()):
            held = held_from_json(entry["held"])
            claims += [
                StoredClaim(table.name.lower(), entry["pipeline"], entry["sink"], held, body)
                for body in entry.get("claims") or ()
            ]
    return Trace(NO_DATABASE, claims)
