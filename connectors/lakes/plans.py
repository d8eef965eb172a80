"""Stores a window as a plan, reads its news back, and takes it back if its files are gone.

The first part's detail also has what concerns the whole window: its copy, its migration, and the
entries in which the position before it differs from its end.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import asdict, replace
from typing import Any

from windowed_base.contracts import FrameNews, Migration, TableCopy
from windowed_base.model.values import Part, Plan

from .planner import Draft
from .position import Position, position_from_json, position_to_json
from .spans import count_rows, span_to_part
from .table import Piece

# The part of a window that has no rows, and only moves the position or changes the columns.
_NO_ROWS = Part("(position)", {})
# A replay or a redo may meet a withdrawn plan for as long as the log keeps it.
_WITHDRAWN_MAX = 100


def build_plan(start: Position, draft: Draft, pieces: Sequence[Piece]) -> Plan:
    """Return the plan of a window that reads these pieces."""
    end = position_to_json(replace(draft.end, counter=max(draft.end.counter, start.counter + 1)))
    before = {name: value for name, value in position_to_json(start).items() if value != end[name]}
    shared: dict[str, Any] = {"before": before}
    if draft.copy is not None:
        shared["copy"] = asdict(draft.copy)
    if draft.skips_first_copy:
        shared["skips_first_copy"] = True
    if draft.migration is not None:
        shared["migration"] = _with_sequences(list, asdict(draft.migration))
    first, *others = [span_to_part(span) for span in draft.spans] or [_NO_ROWS]
    is_compared = any(span.kind == "compare" for span in draft.spans)
    return Plan(
        parts=(Part(first.id, {**first.detail, **shared}), *others),
        end=end,
        bytes=sum(piece.size_bytes for piece in pieces),
        records=None if is_compared else count_rows(pieces),
    )


def news_of(plan: Plan) -> FrameNews:
    """Return a plan's migration and copy."""
    if plan.empty:
        # The move of another input is a window too, and must not end a copy.
        copy = position_from_json(plan.end).copy
        if copy is None or copy.position is None:
            return FrameNews()
        return FrameNews(copy=TableCopy(copy.position, copy.cause, begins=False, ends=False))
    detail: Any = plan.parts[0].detail
    migration = detail.get("migration")
    return FrameNews(
        migration=Migration(**_with_sequences(tuple, migration)) if migration else None,
        copy=TableCopy(**detail["copy"]) if "copy" in detail else None,
        is_copy_skipped="skips_first_copy" in detail,
    )


def position_without(plan: Plan) -> Position:
    """Return the position from which to go on if a plan gives no rows.

    A mirror is copied again. It keeps the plan's columns, since its sink may have begun to migrate.
    Any other input goes back, so that its next plan finds out what was lost.
    """
    stored: Any = plan.end
    detail: Any = plan.parts[0].detail
    end = position_from_json(stored)
    copy = news_of(plan).copy
    if not end.layout.key:
        position = position_from_json(stored | detail["before"])
    elif copy is not None and (copy.begins or copy.cause == "reset"):
        position = end.with_copy_due(copy.cause)
    else:
        position = end.with_copy_due("source")
    withdrawn = (*end.withdrawn, end.counter)[-_WITHDRAWN_MAX:]
    return replace(position, counter=end.counter, withdrawn=withdrawn)


def _with_sequences(kind: type, values: dict[str, Any]) -> dict[str, Any]:
    return {
        name: kind(value) if isinstance(value, list | tuple) else value
        for name, value in values.items()
    }
