"""Finds which rows of an append its target has lost, to overwrites or to other programs."""

from __future__ import annotations

import json
from collections.abc import Collection, Iterable
from dataclasses import dataclass
from typing import TYPE_CHECKING

import pyarrow

from windowed_addons.jobs.abilities import Presence
from windowed_base.spark.batches import collected
from windowed_base.spark.casts import quoted

if TYPE_CHECKING:
    from pyspark.sql import Column

    from windowed.jobs.writers.history import WrittenRun
    from windowed.jobs.writers.ledger import TargetLedger
    from windowed_base.contracts import Frame

_UNKNOWN_OVERWRITE = "a later overwrite may have replaced some of them"
_FINDINGS = {
    Presence.PARTLY: "some or all of them were deleted or changed",
    Presence.GONE: "some or all of them are gone",
    Presence.UNKNOWN: "another writer may have replaced them since",
}


@dataclass(frozen=True)
class Loss:
    """What a target has lost of a run. The defaults mean that it has all rows.

    Attributes:
        is_total: None of the rows is there.
        replaced_rows: The rows of the partitions that were overwritten, if others are left.
        doubt: Why further rows may be gone, as a clause of a message.
        is_unchecked: The sink may have missed a delete.
    """

    is_total: bool = False
    replaced_rows: Frame | None = None
    doubt: str | None = None
    is_unchecked: bool = False


def find_loss(ledger: TargetLedger, run: WrittenRun, rows: Frame, schema: pyarrow.Schema) -> Loss:
    """Compare a run's rows with the overwrites since, and ask the sink about the remaining ones."""
    history = ledger.history
    doubt = _UNKNOWN_OVERWRITE if history.unknown_at > run.complete_at else None
    ever_replaced = history.list_replaced_after(run.window_id)
    presence = ledger.find_rows(run)
    # A sink takes no append for a copy, but one that has refilled an emptied target may be.
    append_ids = {other.window_id for other in history.runs.values()}
    is_refilled = doubt and history.unknown_at in append_ids
    if presence is Presence.GONE and run.complete_at == run.window_id and not is_refilled:
        return Loss(is_total=True)
    if not ever_replaced:
        doubt = doubt or _FINDINGS.get(presence)
        return Loss(doubt=doubt, is_unchecked=presence is Presence.UNCHECKED)
    partitions = Partitions.find(rows, schema, history.partition_columns)
    if partitions is None:
        return Loss(doubt=_UNKNOWN_OVERWRITE)
    keys = partitions.list_keys()
    replaced = history.list_replaced_after(run.complete_at)
    lost = keys & replaced
    if lost and lost == keys:
        return Loss(is_total=True)
    if partitions.columns != history.partition_columns or _have_similar_keys(keys - lost, replaced):
        doubt = _UNKNOWN_OVERWRITE
    # The receipt covers only the run's first window, whose rows our own overwrites have reduced.
    is_explained = bool(keys & ever_replaced) and presence is Presence.PARTLY
    is_explained |= keys <= ever_replaced and presence is Presence.GONE
    if not is_explained:
        doubt = doubt or _FINDINGS.get(presence)
    return Loss(
        replaced_rows=partitions.select_rows(lost) if lost else None,
        doubt=doubt,
        is_unchecked=not doubt and presence is not Presence.PRESENT,
    )


class Partitions:
    """The partitions of a frame. Each has a key, which is a JSON array of its values as texts.

    Attributes:
        columns: The lower-case name and the kind of each column. Two frames spell the same
            partition alike if these are equal.
    """

    def __init__(self, frame: Frame, fields: Iterable[pyarrow.Field]) -> None:
        self._frame = frame
        self._fields = sorted(fields, key=lambda field: field.name.lower())
        self.columns = {field.name.lower(): _name_kind(field.type) for field in self._fields}

    @classmethod
    def find(cls, frame: Frame, schema: pyarrow.Schema, by: Collection[str]) -> Partitions | None:
        """Return the partitions by these columns, or None if the frame lacks one of them."""
        names = {name.lower() for name in by}
        fields = [field for field in schema if field.name.lower() in names]
        return cls(frame, fields) if len(fields) == len(names) else None

    def list_keys(self) -> set[str]:
        """Compute which partitions have rows."""
        if isinstance(self._frame, pyarrow.Table):
            return set(self._compute_arrow_keys())
        keys = collected(self._frame.select(self._build_spark_key().alias("key")).distinct())
        return set(keys["key"].to_pylist())

    def select_rows(self, keys: Collection[str]) -> Frame:
        """Return the rows of these partitions."""
        if isinstance(self._frame, pyarrow.Table):
            return self._frame.filter([key in keys for key in self._compute_arrow_keys()])
        return self._frame.filter(self._build_spark_key().isin(sorted(keys)))

    def _compute_arrow_keys(self) -> list[str]:
        columns = [self._frame[field.name].cast("string").to_pylist() for field in self._fields]
        return [json.dumps(values, separators=(",", ":")) for values in zip(*columns, strict=True)]

    def _build_spark_key(self) -> Column:
        from pyspark.sql import functions

        texts = []
        for field in self._fields:
            column = functions.col(quoted(field.name))
            if _name_kind(field.type) == "instant":
                column = functions.unix_micros(column)  # Its text depends on the session's zone.
            elif _name_kind(field.type) == "binary":
                column = functions.hex(column)
            texts.append(column.cast("string"))
        return functions.to_json(functions.array(*texts))


def _have_similar_keys(first: Iterable[str], second: Iterable[str]) -> bool:
    """Tell whether some targets would take a partition of each for the same one.

    Folders join NULL and the empty text. MySQL ignores case and trailing spaces.
    """

    def simplify(key: str) -> tuple[str, ...]:
        return tuple((text or "").rstrip().casefold() for text in json.loads(key))

    return not set(map(simplify, first)).isdisjoint(map(simplify, second))


def _name_kind(data_type: pyarrow.DataType) -> str:
    if pyarrow.types.is_integer(data_type):
        return "integer"
    if pyarrow.types.is_timestamp(data_type) and data_type.tz:
        return "instant"
    return str(data_type).removeprefix("large_")
