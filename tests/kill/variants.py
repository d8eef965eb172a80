"""What may be killed: each mode on each database, through each load; and what must be in the table
then, by plain counting."""

from __future__ import annotations

import sqlite3
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, ClassVar

from jdbc_sink import JdbcSink, accumulate, append, call, replace_window, sql, upsert
from tests.kill.moments import MOMENTS
from tests.kill.place import Place
from windowed_base.clients.sql.embedded.duckdb_recovery import Doublewrite

# Window id -> word -> how often it was in that window.
Windows = Mapping[int, Counter[str]]
Rows = Counter[tuple[Any, ...]]
Query = Callable[[str], list[Any]]

_LIST_TABLES = {
    "sqlite": "SELECT name FROM sqlite_master",
    "postgresql": "SELECT tablename FROM pg_tables WHERE schemaname = 'public'",
}
TABLE = (
    "CREATE TABLE word_counts (word VARCHAR(255) PRIMARY KEY, count BIGINT CHECK (count < 1000000))"
)
# Every world has this word; where it is refused, others are not.
REFUSED = "CREATE TABLE word_counts (word VARCHAR(255) CHECK (word <> 'end'), count BIGINT)"
ADD = (
    "INSERT INTO word_counts AS old (word, count) SELECT word, count FROM {rows} WHERE true"
    " ON CONFLICT (word) DO UPDATE SET count = old.count + excluded.count"
)


def _insert(connection: Any, rows: Any, window: Any) -> None:
    for row in rows.to_pylist():
        connection.exec_driver_sql(
            f"INSERT INTO word_counts VALUES ('{row['word']}', {row['count']})"
        )


def _totals(windows: Windows) -> Rows:
    total: Counter[str] = sum(windows.values(), Counter())
    return Counter(dict.fromkeys(total.items(), 1))


def _each(windows: Windows) -> Rows:
    return Counter(pair for counts in windows.values() for pair in counts.items())


def _numbered(windows: Windows) -> Rows:
    return Counter((*pair, number) for number, each in windows.items() for pair in each.items())


def _newest(windows: Windows) -> Rows:
    last: dict[str, int] = {}
    for number in sorted(windows):
        last.update(windows[number])
    return Counter(dict.fromkeys(last.items(), 1))


def _taken(windows: Windows) -> Rows:
    return Counter(row for row in _each(windows).elements() if row[0] != "end")


@dataclass(frozen=True)
class Mode:
    """How the sink is made, what must be there before, and what must be in word_counts later."""

    options: Mapping[str, Any]
    expected: Callable[[Windows], Rows]
    before: str = ""
    columns: str = "word, count"


MODES = {
    "accumulate": Mode({"mode": accumulate(["word"], add=["count"])}, _totals),
    "append": Mode({"mode": append()}, _each),
    "upsert": Mode({"mode": upsert(["word"])}, _newest),
    "replace_window": Mode({"mode": replace_window()}, _numbered, columns="word, count, window_id"),
    "sql": Mode({"mode": sql(ADD)}, _totals, before=TABLE),
    "call": Mode({"mode": call(_insert)}, _each, before=TABLE.replace("PRIMARY KEY", "")),
    "dead_letters": Mode({"mode": append(), "dead_letters": "rejected"}, _taken, before=REFUSED),
    "two_tables": Mode(
        {"tables": {"word_counts": accumulate(["word"], add=["count"]), "every": append()}}, _totals
    ),
}


@dataclass(frozen=True)
class Variant(Place):
    """One of them. Written down in the world's folder, for drivers that are processes of their
    own."""

    database: str = "duckdb"
    mode: str = "accumulate"
    load: str = "driver"
    moments: ClassVar[tuple[str, ...]] = MOMENTS
    spark_moments: ClassVar[tuple[str, ...]] = ()
    partly = False

    def save(self, root: Path) -> None:
        """Write it down, and make what must be there."""
        (root / "variant").write_text(" ".join(self._words()))
        before = MODES[self.mode].before
        if before:
            with self._querying(root) as query:
                query(before)

    def _words(self) -> tuple[str, ...]:
        return self.database, self.mode, self.load

    def outputs(self, counts: Any) -> Any:
        """What the transform returns."""
        if self.mode != "two_tables":
            return counts
        return {"counts": {"word_counts": counts, "every": counts}}

    def sink(self, root: Path) -> JdbcSink:
        """The sink under fire."""
        options: dict[str, Any] = {"load": self.load, **MODES[self.mode].options, **self._more()}
        if "tables" not in options:
            options["table"] = "word_counts"
        return JdbcSink(self._url(root), **options)

    def _url(self, root: Path) -> str:
        return f"{self.database}:///{root / 'counts.db'}"

    @contextmanager
    def _querying(self, root: Path) -> Iterator[Query]:
        with connected(root, self.database) as connection:
            yield lambda statement: connection.execute(statement).fetchall()

    def _tables(self, query: Query) -> set[str]:
        return {row[0] for row in query(_LIST_TABLES.get(self.database, "SHOW TABLES"))}

    def _more(self) -> dict[str, Any]:
        return {}

    def ask(self, root: Path) -> tuple[int, int, list[list[Any]]]:
        """(H, H, rows of word_counts), by the database's own driver: what is held is there."""
        if self.database in ("duckdb", "sqlite") and not (root / "counts.db").exists():
            return 0, 0, []
        with self._querying(root) as query:
            tables = self._tables(query)
            held: list[Any] = []
            rows: list[Any] = []
            if "window_ledger" in tables:
                held = query("SELECT window_id FROM window_ledger")
            if "word_counts" in tables:
                columns = MODES[self.mode].columns
                rows = query(f"SELECT {columns} FROM word_counts")
            if "every" in tables:
                self._check_every(query, rows)
        window_id = held[0][0] if held else 0
        return window_id, window_id, [list(row) for row in rows]

    @staticmethod
    def _check_every(query: Query, rows: list[Any]) -> None:
        totals = query("SELECT word, sum(count) FROM every GROUP BY word")
        every = sorted((word, int(total)) for word, total in totals)
        assert every == sorted(map(tuple, rows)), "two tables of one window differ"

    def expected(self, windows: Windows) -> Rows:
        """What must be in word_counts."""
        return MODES[self.mode].expected(windows)


@contextmanager
def connected(root: Path, database: str) -> Iterator[Any]:
    """The database, by its own driver: after a kill, as the next start would find it."""
    import duckdb

    if database == "duckdb":
        Doublewrite(root / "counts.db").mend()
    connect: Callable[..., Any] = duckdb.connect if database == "duckdb" else sqlite3.connect
    with closing(connect(str(root / "counts.db"))) as connection:
        yield connection
