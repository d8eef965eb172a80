"""A Delta table that Spark writes, with SQL and DataFrames only, so also on Spark Connect.

Spark skips a write whose transaction number the table has reached. Each commit therefore takes the
number that it has read, plus one, and of two drivers that have read the same ledger only one can
commit. Spark does not say that it has skipped a write, so the commit is looked up in the history.
"""

from __future__ import annotations

import logging
from collections.abc import Iterator
from functools import partial

import pyarrow
from pyarrow import types
from pyspark.sql import DataFrame, SparkSession

from lake_sink.delta.spark_ledger import HistoryLedger, Stamp
from lake_sink.ledger import FIRST_NUMBER, Entry
from lake_sink.rows.modes import Mode
from lake_sink.spark.table import SparkTable
from lake_sink.table import Change
from windowlog.contracts import SinkContext
from windowlog.rows.widening import digits_of
from windowlog.wiring import Held

logger = logging.getLogger(__name__)

_RETENTION = "delta.setTransactionRetentionDuration"
_WIDENING = "delta.enableTypeWidening"
_SETTING = "spark.databricks.delta."


class DeltaInSpark(SparkTable):
    """A Delta table, named in a catalog or by its path."""

    stores_merge_source = True

    def __init__(
        self, context: SinkContext, mode: Mode, spark: SparkSession, name: str, where: str
    ) -> None:
        super().__init__(context, mode, spark, name, where)
        self._ledger = HistoryLedger(spark, name, where, self.key)

    def load(self) -> None:
        """Read the history back to this sink's newest commit."""
        ledger = self._ledger
        ledger.load()
        if ledger.newest != self.version:
            self._read_columns()
        self.version, self.entry = ledger.newest, ledger.entry
        self.rolled_back = ledger.entry != ledger.stored
        self.has_gap = ledger.has_gap
        self.in_doubt = ledger.stored if ledger.is_in_doubt else None

    def entries(self) -> Iterator[Entry]:
        """Yield the entries that were seen on the way. For a new sink, those are all."""
        yield from self._ledger.seen.values()

    def row_count(self) -> int | None:
        """Count the rows, which Delta does from its statistics."""
        return int(self._spark.table(self._name).count())

    def _read_properties(self) -> dict[str, str]:
        return dict(self._spark.sql(f"SHOW TBLPROPERTIES {self._name}").collect())

    def can_alter(self, old: pyarrow.DataType, wider: pyarrow.DataType) -> bool:
        """Also accept the other changes of Delta's type widening, if the table has that."""
        if super().can_alter(old, wider):
            return True
        return _is_widening(old, wider) and self._read_properties().get(_WIDENING) == "true"

    def obstacle_to_widening(self, columns: pyarrow.Schema) -> str:
        """Name the property with which Delta alters more types."""
        return f"Spark writes the table, and changes only the types that {_WIDENING} allows"

    def findings(self, columns: pyarrow.Schema) -> Iterator[str]:
        """Check that the table keeps its transactions."""
        yield from super().findings(columns)
        matched = {name.lower() for name in (*self.mode.key, *self.mode.by)}
        for field in (field for field in self._types if field.name.lower() in matched):
            if (kind := field.metadata.get("__CHAR_VARCHAR_TYPE_STRING", "")).startswith("char"):
                yield f"Delta's MERGE cannot match rows by {field.name!r}, which is {kind}"
        if _RETENTION in self._read_properties():
            yield f"its property {_RETENTION} would let the ledger expire, so unset that"

    def _commit(self, held: Held, rows: DataFrame | None, change: Change) -> None:
        ledger = self._ledger
        if ledger.number is None:
            self._take_over()
        assert ledger.number is not None
        entry = self.entry_for(held, ledger.newest.version + 1)
        stamp = Stamp(self.key, ledger.number + 1, entry)
        if rows is not None and self.merges(change):
            settings = {
                "write.txnAppId": self.key,
                "write.txnVersion": str(stamp.number),
                "commitInfo.userMetadata": stamp.encode(),
                "schema.autoMerge.enabled": "false",
            }
            self._merge(self._name, rows, {_SETTING + n: value for n, value in settings.items()})
        else:
            self._write(stamp, rows, change)
        self.load()
        found = ledger.commits.get(stamp.number)
        if found is None or found[0] != stamp:
            raise self._lost_race()
        self.written_count = None if self.mode.merges else found[1]

    def _take_over(self) -> None:
        """Fence the drivers that write with deltalake, then make sure that none has committed."""
        before = self.entry
        self._write(Stamp(self.key, FIRST_NUMBER, None), None, Change())
        self._ledger.forget()
        self.load()
        self._ledger.number = self._ledger.number or FIRST_NUMBER
        if self.entry != before:
            raise self._lost_race()

    def _write(self, stamp: Stamp, rows: DataFrame | None, change: Change) -> None:
        options = {"txnAppId": self.key, "txnVersion": str(stamp.number)}
        options["userMetadata"] = stamp.encode()
        insert = partial(self._insert, self._name, change=change, options=options)
        if rows is None:
            self._ledger.write_nulls(self._spark.range(0), insert)
        else:
            insert(rows)

    def compact(self) -> None:
        """Run OPTIMIZE."""
        self._spark.sql(f"OPTIMIZE {self._name}").collect()

    def close(self) -> None:
        """Leave a copy of the entry, for the time when the history no longer has it."""
        try:
            self._ledger.write_copy()
        except Exception as error:  # noqa: BLE001 (managed tables refuse access by path)
            reason = self.explain(error).values["reason"]
            logger.info("The ledger of %s is kept only in its history: %s", self._where, reason)
        super().close()


def _is_widening(old: pyarrow.DataType, wider: pyarrow.DataType) -> bool:
    """Delta counts 20 digits for a bigint, and 10 for every smaller integer."""
    if types.is_decimal(old) and types.is_decimal(wider):
        return digits_of(wider)[0] >= digits_of(old)[0]
    if types.is_integer(old) and types.is_decimal(wider):
        return digits_of(wider)[0] >= (20 if types.is_int64(old) else 10)
    if types.is_integer(old):
        return bool(types.is_floating(wider) and not types.is_int64(old))
    return bool(types.is_date(old) and types.is_timestamp(wider))
