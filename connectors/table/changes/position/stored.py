"""The form in which the log stores a position, and that of earlier releases.

Each window stores its position, also in the sinks' ledgers. So the states of many tables are saved
in the input's memory, under their digest. A position has that digest, and the tables that differ.
"""

from __future__ import annotations

import base64
import hashlib
import json
import zlib
from dataclasses import asdict, fields
from typing import TYPE_CHECKING, Any

import pyarrow

from connectors.table.changes.position.columns import (
    ColumnType,
    Definition,
    FrameColumn,
    Layout,
    SourceColumn,
)
from connectors.table.changes.position.coverage import Coverage
from connectors.table.changes.position.state import Backlog, Copying, Position, TableState, lsn_text
from connectors.table.settings import frame_name

if TYPE_CHECKING:
    from windowlog.contracts import Memory
    from windowlog.values import Json

# A position with so few tables is complete, and so outlives its log.
_TABLES_MAX = 8
_PLAIN = [each.name for each in fields(Position) if each.name != "tables"]
_Tables = dict[str, Any]


class Positions:
    """Reads and writes positions. A table that stays the same is not parsed or encoded again."""

    def __init__(self, memory: Memory | None = None) -> None:
        self._memory = memory
        # The saved states by their digests, the newest first, and the window that saved them.
        self._saved: dict[str, _Tables] = {}
        self._window_id: int | None = None
        self._saved_frames = ""
        self._known: dict[str, tuple[Any, TableState]] = {}
        self._last: tuple[Any, Position] | None = None

    def read(self, stored: Any) -> Position:
        """Undo `write`."""
        if self._last is None or self._last[0] != stored:
            # Positions of earlier releases lack some fields.
            plain = {"may_ask": False} | {name: stored[name] for name in _PLAIN if name in stored}
            found, is_whole = self._tables_of(stored)
            tables = {name: self._parsed(name, each) for name, each in found.items()}
            plain["is_partial"] = plain.get("is_partial") or not is_whole
            self._last = stored, Position(**plain, tables=tables)
        return self._last[1]

    def write(self, position: Position, *, is_whole: bool = False) -> Json:
        """Return the form that the log stores. `is_whole` makes it independent of the memory."""
        digest, saved = next(iter(() if is_whole else self._saved.items()), (None, {}))
        tables: _Tables = dict.fromkeys(saved.keys() - position.tables.keys())
        copies = {}
        for name, table in position.tables.items():
            each = self._encoded(name, table)
            if each is not saved.get(name) and each != saved.get(name):
                tables[name] = each
            if table.copying and table.definition:
                copies[name] = [table.copying.position, table.copying.cause]
        plain = {name: getattr(position, name) for name in _PLAIN}
        named = {"saved": digest, "saved_frames": self._saved_frames} if digest else {}
        return {**plain, **named, "tables": tables, "copies": copies}

    def committed(self, window_id: int, stored: Any) -> None:
        """Save the tables of a position that all sinks hold, if the next ones gain by it."""
        tables = stored["tables"].values()
        has_idle = any(not (each and (each["copying"] or each.get("backlog"))) for each in tables)
        if self._memory is None or not has_idle or len(self.read(stored).tables) <= _TABLES_MAX:
            return
        self._load()
        found, is_whole = self._tables_of(stored)
        if is_whole and (self._window_id is None or window_id > self._window_id):
            digest = hashlib.sha256(json.dumps(found, sort_keys=True).encode()).hexdigest()[:32]
            # The next run may still start from this position.
            kept = [
                (name, each) for name, each in self._saved.items() if name == stored.get("saved")
            ]
            data = zlib.compress(json.dumps([(digest, found), *kept]).encode())
            self._memory.save(window_id, data)
            self._load()

    def _load(self) -> None:
        newest = self._memory.newest() if self._memory else None
        if newest is not None and newest[0] != self._window_id:
            self._window_id, self._saved = newest[0], dict(json.loads(zlib.decompress(newest[1])))
            tables = next(iter(self._saved.values()))
            frames = [name for name, each in tables.items() if each["definition"]]
            self._saved_frames = packed(json.dumps(frames).encode())

    def _tables_of(self, stored: Any) -> tuple[_Tables, bool]:
        digest = stored.get("saved")
        if digest is not None and digest not in self._saved:
            self._load()
        own = {frame_name(name): each for name, each in stored["tables"].items()}
        found = {name: each for name, each in (self._saved.get(digest, {}) | own).items() if each}
        return found, digest is None or digest in self._saved

    def _parsed(self, name: str, stored: Any) -> TableState:
        known, table = self._known.get(name, (None, None))
        if table is None or (known is not stored and known != stored):
            table = _followed(stored)
        self._known[name] = stored, table
        return table

    def _encoded(self, name: str, table: TableState) -> Any:
        if name not in self._known or self._known[name][1] is not table:
            self._known[name] = _followed_json(table), table
        return self._known[name][0]


def frames_at(stored: Any) -> list[str]:
    """Name the tables that a position follows, which needs no memory."""
    saved = json.loads(bytes(unpacked(stored["saved_frames"]))) if "saved" in stored else []
    own = {frame_name(name): each and each["definition"] for name, each in stored["tables"].items()}
    return [name for name, is_followed in (dict.fromkeys(saved, True) | own).items() if is_followed]


def standing(stored: Any) -> str:
    """Describe a position briefly."""
    if stored["lsn"] is None:
        return "before the first copy"
    own = (name for name, each in stored["tables"].items() if each and each["copying"])
    due = ", ".join(stored.get("copies", own))
    return f"at {lsn_text(stored['lsn'])} of slot {stored['slot']}{f', copying {due}' * bool(due)}"


def packed(data: bytes | pyarrow.Buffer) -> str:
    """Return bytes as short text."""
    return base64.b64encode(zlib.compress(data)).decode()


def unpacked(text: str) -> pyarrow.Buffer:
    """Undo `packed`."""
    return pyarrow.py_buffer(zlib.decompress(base64.b64decode(text)))


def _followed_json(table: TableState) -> Any:
    backlog = table.backlog
    found: dict[str, Any] = {
        "columns": packed(table.schema.serialize()),
        "definition": table.definition and asdict(table.definition),
        "copying": table.copying and asdict(table.copying),
        "settled_lsn": table.settled_lsn,
        "reread_lsn": table.reread_lsn,
        "is_read_late": table.is_read_late,
    }
    if table.coverage:
        found["shape"] = table.coverage.to_json()
    if backlog is not None:
        found["backlog"] = {
            "columns": packed(backlog.layout.schema.serialize()),
            "numbered": [each.column for each in backlog.layout.columns.values()],
            "key": backlog.layout.key,
            "oldest": backlog.oldest and asdict(backlog.oldest),
            "until_lsn": backlog.until_lsn,
        }
    # With lists for tuples, it equals what is read back.
    return json.loads(json.dumps(found))


def _followed(stored: Any) -> TableState:
    definition, copying, backlog = stored["definition"], stored["copying"], stored.get("backlog")
    if definition is None and backlog is None:
        copying = {"kind": "again", "after": None}
    return TableState(
        pyarrow.ipc.read_schema(unpacked(stored["columns"])),
        definition and _definition(definition),
        copying and _copying(**copying),
        stored["settled_lsn"],
        stored["reread_lsn"],
        backlog and _backlog(backlog),
        stored.get("is_read_late", False),
        Coverage.from_json(stored.get("shape")),
    )


def _backlog(stored: Any) -> Backlog:
    schema = pyarrow.ipc.read_schema(unpacked(stored["columns"]))
    columns = map(FrameColumn, map(_numbered, stored["numbered"]), schema)
    layout = Layout({each.column.number: each for each in columns}, tuple(stored["key"]))
    return Backlog(layout, stored["oldest"] and _definition(stored["oldest"]), stored["until_lsn"])


def _numbered(stored: Any) -> SourceColumn:
    column = SourceColumn(*stored)
    return column._replace(type=column.type and ColumnType(*column.type))


def _definition(stored: Any) -> Definition:
    rest = {name: each for name, each in stored.items() if name != "generated"}
    if "last_number" in stored:
        columns = list(map(_numbered, stored["columns"]))
    else:
        # Earlier releases stored each name's number and version, and generated columns by name.
        columns = sorted(
            SourceColumn(at, name, version) for name, (at, version) in rest["columns"].items()
        )
        rest["last_number"] = None
    return Definition(**rest | {"columns": tuple(columns), "key": tuple(stored["key"])})


def _copying(kind: str | None = None, **stored: Any) -> Copying:
    """Earlier releases had three kinds. The sinks are not told of one that has begun."""
    if kind is not None:
        stored["cause"] = {"first": "first", "again": "reset", "refresh": "source"}[kind]
        stored["skips"] = kind != "refresh" and stored["after"] is None
    return Copying(**stored)
