"""The baselines' sink: the fastest hand-written way we know to load DuckDB.

`ByHand.add` promises nothing after a crash. `ByHand.add_once` remembers a number in the same
transaction, as foreachBatch needs it to be idempotent.
"""

from __future__ import annotations

from pathlib import Path

import duckdb
import pyarrow

TABLE = "word_counts"
_CREATE = (
    f"CREATE TABLE IF NOT EXISTS {TABLE} (word VARCHAR PRIMARY KEY, count BIGINT);"
    " CREATE TABLE IF NOT EXISTS done AS SELECT -1::BIGINT AS number"
)
_INSERT = (
    f"INSERT INTO {TABLE} AS target SELECT word, sum(count)::BIGINT FROM new_rows GROUP BY word"
    " ON CONFLICT (word) DO UPDATE SET count = target.count + excluded.count"
)

_TOTALS = (
    f"INSERT INTO {TABLE} AS target SELECT word, count FROM new_rows"
    " ON CONFLICT (word) DO UPDATE SET count = excluded.count"
)


class ByHand:
    """An open DuckDB file of word counts. With `totals`, rows replace counts instead of adding."""

    def __init__(self, path: Path, *, totals: bool = False) -> None:
        self._statement = _TOTALS if totals else _INSERT
        self._connection = duckdb.connect(str(path))
        self._connection.execute(_CREATE)

    def add(self, rows: pyarrow.Table) -> None:
        """Write the rows in one transaction."""
        self._connection.begin()
        self._insert(rows)
        self._connection.commit()

    def add_once(self, number: int, rows: pyarrow.Table) -> None:
        """Write the rows and the batch number in one transaction, unless already written."""
        self._connection.begin()
        moved = self._connection.execute(
            f"UPDATE done SET number = {number:d} WHERE number < {number:d}"
        ).fetchone()
        if moved == (1,):
            self._insert(rows)
        self._connection.commit()

    def _insert(self, rows: pyarrow.Table) -> None:
        self._connection.register("new_rows", rows)
        try:
            self._connection.execute(self._statement)
        finally:
            self._connection.unregister("new_rows")

    def close(self) -> None:
        """Close the file."""
        self._connection.close()


def contents(path: Path) -> list[tuple[str, int]]:
    """All words of a database and their counts, in order."""
    with duckdb.connect(str(path), read_only=True) as connection:
        return connection.execute(f"SELECT word, count FROM {TABLE} ORDER BY word").fetchall()


def check_equal(ours: Path, theirs: Path) -> None:
    """Raise RuntimeError unless both tables have the same rows."""
    found, expected = contents(ours), contents(theirs)
    if found != expected or not found:
        counts = f"{sum(n for _, n in found)} and {sum(n for _, n in expected)}"
        raise RuntimeError(f"{ours} and {theirs} differ: they count {counts} words")
