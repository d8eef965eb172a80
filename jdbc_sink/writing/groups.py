"""Counts the stored rows that `overwrite(by=…)` is about to delete."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

from jdbc_sink.generic.database import Generic
from jdbc_sink.writing.clearing import Clearing

if TYPE_CHECKING:
    from sqlalchemy import Connection

    from jdbc_sink.rows import Rows
    from jdbc_sink.writing.writer import Writer


def count_stored_groups(connection: Connection, writer: Writer, rows: Rows) -> int | None:
    from jdbc_sink.writing.clearing import _matches, group_deletion

    target = writer.target
    if not target.has_rows(connection):
        return 0
    if isinstance(target.database, Generic):
        return None
    c = Clearing(connection, target, writer.kinds, 0)
    by = target.mode.by
    with c._groups(rows, by) as source:
        terms = target.terms(connection, {n: writer.kinds[n] for n in by}, source, 0)
        return c._count(_matches(group_deletion(replace(terms, nullable=frozenset(by)))))
