"""Keeps the reasons of a batch of messages in an Arrow array. This also runs in Spark's tasks.

The array has null for each good record. For a bad record it has a struct:

    text  What the user reads, and what sinks store with the reject.
    flaw  The `Flaw`, by which errors choose their remedies.
    role  "key" or "value" if `with_role` has named the part that could not be decoded.
"""

from __future__ import annotations

from collections.abc import Iterable

import pyarrow
import pyarrow.compute as arrow

from .reasons import Reason

_REASON = pyarrow.struct([(name, pyarrow.string()) for name in ("text", "flaw", "role")])


def no_reasons(record_count: int) -> pyarrow.Array:
    """Return the reasons of a batch in which all records are good."""
    return pyarrow.nulls(record_count, _REASON)


def reason_array(reasons: Iterable[str | None]) -> pyarrow.Array:
    """Convert a Reason, a plain text or None for each record."""
    structs = [
        None if reason is None else {"text": reason, "flaw": Reason.of(reason).kind}
        for reason in reasons
    ]
    return pyarrow.array(structs, _REASON)


def merge_reasons(earlier: pyarrow.Array, later: pyarrow.Array) -> pyarrow.Array:
    """Give each record its earlier reason, or else its later one."""
    # Merging structs is slow, and most batches have no bad record.
    if later.null_count == len(later):
        return earlier
    return arrow.coalesce(earlier, later)


def add_reason(reasons: pyarrow.Array, reason: str, *, where: pyarrow.Array) -> pyarrow.Array:
    """Give this reason to the records in the mask `where` that have none yet."""
    if not where.true_count:
        return reasons
    return merge_reasons(reasons, reason_array([reason]).take(arrow.if_else(where, 0, None)))


def with_role(role: str, reasons: pyarrow.Array) -> pyarrow.Array:
    """Mark the reasons as those of the "key" or the "value", and begin each text with that word."""
    if reasons.null_count == len(reasons):
        return reasons
    texts = arrow.binary_join_element_wise(role, reason_texts(reasons), "")
    columns = [texts, reason_flaws(reasons), pyarrow.repeat(role, len(reasons))]
    return pyarrow.StructArray.from_arrays(columns, fields=list(_REASON), mask=reasons.is_null())


def has_role(reasons: pyarrow.Array, role: str) -> pyarrow.Array:
    """Return a mask of the records whose "key" or "value" could not be decoded."""
    return arrow.equal(arrow.struct_field(reasons, "role"), role)


def reason_texts(reasons: pyarrow.Array) -> pyarrow.Array:
    """Return each record's reason as text, or null."""
    return arrow.struct_field(reasons, "text")


def reason_flaws(reasons: pyarrow.Array) -> pyarrow.Array:
    """Return each record's flaw, or null."""
    return arrow.struct_field(reasons, "flaw")
