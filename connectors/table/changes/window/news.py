"""Tells the sinks and the user of a window's migrations and copies.

A part's detail has its table's migration, and a copy that begins or ends. The position lists the
copies that are under way, so that a window without parts names them too.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import fields, replace
from typing import Any

import pyarrow

from connectors.table.changes.position.state import Note
from connectors.table.changes.position.stored import packed, unpacked
from connectors.table.errors import ColumnLeftOut, CopiedAgain, HistoryIncomplete, MigrationFollowed
from windowlog.contracts import FrameNews, Migration, TableCopy
from windowlog.errors import KitWarning
from windowlog.values import Json, Plan

_LISTS = ("dropped", "widened", "rewritten", "nullable")
# A warning has the class of the first of these kinds that it has a note of.
_CLASSES = {
    "copy": CopiedAgain,
    "gap": HistoryIncomplete,
    "dropped": ColumnLeftOut,
    "followed": MigrationFollowed,
}


def news_json(news: FrameNews) -> dict[str, Json]:
    """Return the entries of a part's detail."""
    found: dict[str, Any] = {}
    if (copy := news.copy) is not None:
        found["copy"] = {each.name: getattr(copy, each.name) for each in fields(copy)}
    if (migration := news.migration) is not None:
        found["migration"] = {
            **{name: list(getattr(migration, name)) for name in _LISTS},
            "renamed": dict(migration.renamed),
            "added": [[name, _constant_json(each)] for name, each in migration.added.items()],
            "has_new_key": migration.has_new_key,
        }
    return found


def news_of(plan: Plan, skipped: Collection[str]) -> dict[str, FrameNews]:
    """Return the news of a logged plan. The copy of a skipped part is given up."""
    end: Any = plan.end or {}
    found = {
        name: FrameNews(copy=TableCopy(position, cause, False, False, end["may_ask"]))
        for name, (position, cause) in end.get("copies", {}).items()
        if position is not None
    }
    for part in plan.parts:
        detail: Any = part.detail
        news = found.get(part.id, FrameNews())
        if "copy" in detail:
            news = replace(news, copy=TableCopy(**detail["copy"]))
        if "migration" in detail:
            news = replace(news, migration=_migration(detail["migration"]))
        found[part.id] = replace(news, copy=None) if part.id in skipped else news
    return {name: news for name, news in found.items() if news.copy or news.migration}


def warning_of(input_name: str, table: str, notes: Sequence[Note]) -> KitWarning:
    """Return the one warning about what has happened to a table."""

    def said(*kinds: str) -> list[str]:
        """Return the clauses of these kinds."""
        return [note.text for note in notes if note.kind in kinds]

    text = f"Input {input_name}: "
    subject = f"table {table}"
    if changes := said("followed", "dropped"):
        text += f"{subject} has changed: {'; '.join(changes)}. "
        subject = "It"
    if reasons := said("copy"):
        text += f"{subject} is copied again, because {reasons[0]}. "
    if gaps := said("gap"):
        whose = "Its history" if changes or reasons else f"the history of table {table}"
        text += f"{whose} {', and '.join(gaps)}."
    return next(each for kind, each in _CLASSES.items() if said(kind))(text.rstrip())


def _constant_json(value: pyarrow.Scalar | None) -> str | None:
    if value is None:
        return None
    rows, stream = pyarrow.table({"value": pyarrow.repeat(value, 1)}), pyarrow.BufferOutputStream()
    with pyarrow.ipc.new_stream(stream, rows.schema) as writer:
        writer.write_table(rows)
    return packed(stream.getvalue())


def _migration(stored: Any) -> Migration:
    added = {
        name: text and pyarrow.ipc.open_stream(unpacked(text)).read_all()[0][0]
        for name, text in stored["added"]
    }
    return Migration(**stored | {name: tuple(stored[name]) for name in _LISTS} | {"added": added})
