"""The position of a ChangeInput: its place in the change log, and what it knows of each table."""

from __future__ import annotations

import base64
import zlib
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from typing import Any, Literal

import pyarrow

from connectors.table.settings import Value, frame_name
from windowlog.values import Json


@dataclass(frozen=True, slots=True)
class Definition:
    """What the catalog says of a table. A difference shows what the change log does not.

    Attributes:
        file: The table's storage, which a rewrite replaces.
        columns: Each column's number and the version of its catalog row, by name.
        generated: The generated columns, which are not among `columns`.
        labels: The values of the enums that its columns use, by their ids.
        publication: The publication's id and version, or None if it does not exist.
        member: The id of the table's entry in it, 0 if it needs none, or None if it is left out.
    """

    oid: int
    file: int
    columns: Mapping[str, Sequence[int]]
    generated: Sequence[str]
    key: Sequence[str]
    publication: str | None
    member: int | None
    labels: Mapping[str, str]


@dataclass(frozen=True, slots=True)
class Copying:
    """A copy that is not finished.

    Attributes:
        kind: "again" begins with a truncation. "refresh" follows a change of the columns.
        start_lsn: It begins only when the changes up to here are read, since older ones may have
            other columns. It is None until the table's earlier writers have ended.
        after: The key of the last copied row, or None before the first.
    """

    kind: Literal["first", "again", "refresh"]
    start_lsn: int | None = None
    after: Sequence[Value] | None = None


@dataclass(frozen=True, slots=True)
class Followed:
    """One table. Without a `definition`, it is to be copied again.

    Attributes:
        settled_lsn: Changes before it may be older than the rows that were copied.
        reread_lsn: A key that changes before it may carry a value that was read too late.
    """

    schema: pyarrow.Schema
    definition: Definition | None
    copying: Copying | None = None
    settled_lsn: int = 0
    reread_lsn: int = 0
    former_key: Sequence[str] = ()

    @property
    def key(self) -> Sequence[str]:
        """The key, also of a table that is to be copied again."""
        return self.definition.key if self.definition else self.former_key

    @property
    def takes_changes(self) -> bool:
        """False until the copy begins, which has the effect of all earlier changes."""
        copying = self.copying
        is_due = copying is not None and copying.after is None and copying.kind != "refresh"
        return self.definition is not None and not is_due

    @property
    def due_lsn(self) -> int:
        """How far the changes must be read for the copy to begin, or to agree with them."""
        return (self.copying.start_lsn or 0) if self.copying else self.settled_lsn

    def forgotten(self) -> Followed:
        """Return the state from which the table is copied again."""
        return Followed(self.schema, None, former_key=self.key)


@dataclass(frozen=True, slots=True)
class Position:
    """Where the next window starts.

    Attributes:
        lsn: All transactions whose commit record starts before it have been read. None starts anew.
        sequence: The `_position` of the last row.
    """

    slot: str
    publication: str
    lsn: int | None = None
    sequence: int = 0
    tables: Mapping[str, Followed] = field(default_factory=dict)
    excluded: Mapping[str, Mapping[str, str]] = field(default_factory=dict)

    def forgetting(self, names: Sequence[str]) -> Position:
        """Return the position from which these tables are copied again."""
        tables = {n: each.forgotten() if n in names else each for n, each in self.tables.items()}
        return replace(self, tables=tables)

    def to_json(self) -> Json:
        """Return the form that the log stores."""
        tables: dict[str, Any] = {
            name: {
                "columns": base64.b64encode(zlib.compress(each.schema.serialize())).decode(),
                "definition": each.definition and asdict(each.definition),
                "copying": each.copying and asdict(each.copying),
                "settled_lsn": each.settled_lsn,
                "reread_lsn": each.reread_lsn,
                "former_key": each.former_key,
            }
            for name, each in self.tables.items()
        }
        names = {"slot": self.slot, "publication": self.publication, "excluded": self.excluded}
        return {**names, "lsn": self.lsn, "sequence": self.sequence, "tables": tables}

    @classmethod
    def from_json(cls, stored: Any) -> Position:
        """Undo `to_json`."""
        tables = {frame_name(name): _followed(each) for name, each in stored["tables"].items()}
        return cls(**{**stored, "tables": tables})

    def __str__(self) -> str:
        if self.lsn is None:
            return "before the first copy"
        due = [name for name, each in self.tables.items() if each.copying]
        return f"at {lsn_text(self.lsn)} of slot {self.slot}" + (
            f", copying {', '.join(due)}" if due else ""
        )


def lsn_text(lsn: int) -> str:
    """Return a place in the write-ahead log as PostgreSQL writes it."""
    return f"{lsn >> 32:X}/{lsn & 0xFFFFFFFF:X}"


def _followed(stored: Any) -> Followed:
    packed = pyarrow.py_buffer(zlib.decompress(base64.b64decode(stored["columns"])))
    definition, copying = stored["definition"], stored["copying"]
    return Followed(
        pyarrow.ipc.read_schema(packed),
        definition and Definition(**definition),
        copying and Copying(**copying),
        stored["settled_lsn"],
        stored["reread_lsn"],
        stored.get("former_key", ()),
    )
