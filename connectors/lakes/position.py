"""What a lake input remembers between windows, and its stored form."""

from __future__ import annotations

import base64
import zlib
from dataclasses import dataclass, replace
from functools import lru_cache
from typing import Any, Literal, NamedTuple, TypeAlias

import pyarrow

from windowed_base.model.values import Json

from .columns import Layout
from .table import BEFORE_FIRST, Head, Table, Version

Cause: TypeAlias = Literal["first", "reset", "source"]


class Copy(NamedTuple):
    """A reading of the whole table. Until it has begun, it has no `position` and no version."""

    cause: Cause
    position: int | None = None
    time_us: int = 0


@dataclass(frozen=True)
class Position:
    """How far a table was read.

    Attributes:
        table_id: The table that `version` and `layout` belong to.
        version: The last version that was read, or the version that is being copied.
        layout: The columns of the window that ends here.
        counter: The `_position` of the next changes. Each window with parts raises it.
        copy: The copy that is due or under way.
        unfinished: The next version, if it appends more files than one window has taken.
        files_read: How many files of `copy` or `unfinished` were read, in the order of their paths.
        withdrawn: The counters at the ends of the plans that were taken back.
        next_columns: After a reset, the table's columns at the new position.
    """

    table_id: str
    version: Version
    layout: Layout
    counter: int = 1
    copy: Copy | None = None
    unfinished: Version | None = None
    files_read: int = 0
    withdrawn: tuple[int, ...] = ()
    next_columns: pyarrow.Schema | None = None

    @property
    def columns(self) -> pyarrow.Schema:
        """The table's columns from here on, until a commit changes them."""
        return self.next_columns or self.layout.stored

    def with_layout(self, layout: Layout) -> Position:
        """Return the position for a window with these columns."""
        return replace(self, layout=layout, next_columns=None)

    def at(self, version: Version) -> Position:
        """Return the position after all of a version."""
        return replace(self, version=version, copy=None, unfinished=None, files_read=0)

    def recognised_in(self, table: Table, head: Head) -> Position:
        """Return the position with the head's id, if the table has only changed its id.

        deltalake does that in a merge that adds a column. A table that was deleted and created
        again lacks the commit at this position.
        """
        if self.table_id != head.table_id and table.has_commit(self.version):
            return replace(self, table_id=head.table_id)
        return self

    def with_copy_due(self, cause: Cause) -> Position:
        """Return the position from which the table is read in full."""
        return replace(self.at(self.version), copy=Copy(cause))

    def describe(self) -> str:
        """Describe it briefly, for `show`."""
        if self.copy and self.copy.position is None:
            return "before a copy of the whole table"
        if self.files_read:
            version = self.unfinished or self.version
            return f"after {self.files_read:,} of the files of version {version.number}"
        if self.version.number == BEFORE_FIRST.number:
            return "before the first version"
        return f"after version {self.version.number}"


def position_to_json(position: Position) -> dict[str, Any]:
    """Return the stored form, which is a plan's end."""
    layout = position.layout
    has_all_columns = layout.chosen.equals(layout.stored)
    return {
        "table_id": position.table_id,
        "version": list(position.version),
        "columns": _schema_to_text(layout.stored),
        "chosen": None if has_all_columns else _schema_to_text(layout.chosen),
        "key": list(layout.key),
        "named_key": list(layout.named_key),
        "excluded": dict(layout.excluded),
        "dropped": list(layout.dropped),
        "counter": position.counter,
        "copy": list(position.copy) if position.copy else None,
        "unfinished": list(position.unfinished) if position.unfinished else None,
        "files_read": position.files_read,
        "withdrawn": list(position.withdrawn),
        "next_columns": position.next_columns and _schema_to_text(position.next_columns),
    }


def is_position(stored: Json) -> bool:
    """Return False at the start, and for what the run has stored while this was a dimension."""
    return isinstance(stored, dict) and "table_id" in stored


def position_from_json(stored: Any) -> Position:
    """Undo `position_to_json`."""
    layout = Layout(
        stored=_schema_from_text(stored["columns"]),
        chosen=_schema_from_text(stored["chosen"] or stored["columns"]),
        key=tuple(stored["key"]),
        named_key=tuple(stored["named_key"]),
        excluded=stored["excluded"],
        dropped=tuple(stored["dropped"]),
    )
    return Position(
        table_id=stored["table_id"],
        version=Version(*stored["version"]),
        layout=layout,
        counter=stored["counter"],
        copy=Copy(*stored["copy"]) if stored["copy"] else None,
        unfinished=Version(*stored["unfinished"]) if stored["unfinished"] else None,
        files_read=stored["files_read"],
        withdrawn=tuple(stored["withdrawn"]),
        next_columns=stored["next_columns"] and _schema_from_text(stored["next_columns"]),
    )


def _schema_to_text(schema: pyarrow.Schema) -> str:
    return base64.b64encode(zlib.compress(schema.serialize())).decode()


@lru_cache(maxsize=32)
def _schema_from_text(text: str) -> pyarrow.Schema:
    return pyarrow.ipc.read_schema(pyarrow.py_buffer(zlib.decompress(base64.b64decode(text))))
