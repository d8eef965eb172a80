"""Small windows on servers: what the sink adds to the same rows in one transaction by hand."""

from __future__ import annotations

import time
from collections.abc import Mapping
from contextlib import closing
from pathlib import Path

import pyarrow

from benchmarks.harness.command import alone
from benchmarks.harness.result import Figure, Grid, Result
from benchmarks.harness.stats import differences, median, percentile
from benchmarks.sql.servers import DURABLE, ask, is_postgresql, mariadb, postgresql
from jdbc_sink import JdbcSink, accumulate, append, upsert
from windowed.testing.sink_story import Story
from windowed_base.clients.sql.servers import server_engine

ROWS = 100
_WARM_UP = 10
_CONFLICT, _DUPLICATE = "ON CONFLICT (word) DO UPDATE SET n =", "ON DUPLICATE KEY UPDATE n ="
# Each mode, with the end of the same INSERT by hand on PostgreSQL and on MariaDB.
_KEYS = 10_000_000
_MODES = {
    "append": (append(), "", ""),
    "upsert": (upsert(["word"]), f"{_CONFLICT} excluded.n", f"{_DUPLICATE} VALUES(n)"),
    "accumulate": (
        accumulate(["word"], add=["n"]),
        f"{_CONFLICT} by_hand.n + excluded.n",
        f"{_DUPLICATE} n + VALUES(n)",
    ),
}


def measure(windows: int, folder: Path) -> Result:
    """Run the benchmark on temporary local servers."""
    with postgresql(folder) as first, mariadb(folder) as second:
        return compare({"PostgreSQL": first, "MariaDB": second}, windows)


def compare(urls: Mapping[str, str], windows: int) -> Result:
    """Measure each mode in each database, and check that both sides wrote the same rows."""
    figures, rows = [], list[tuple[str | float, ...]]()
    for database, url in urls.items():
        for mode in _MODES:
            ask(url, "DROP TABLE IF EXISTS loaded, by_hand, window_ledger")
            ours, theirs = _take_turns(url, mode, windows)
            query = "SELECT word, n FROM {} ORDER BY word, n"
            assert ask(url, query.format("loaded")) == ask(url, query.format("by_hand"))
            name, added_ms = f"{database}, {mode}", median(differences(ours, theirs))
            figures.append(Figure(f"{name} {ROWS} rows, added at p50", added_ms, "ms", 5.0))
            rows.append((name, *(percentile(ms, p) for ms in (ours, theirs) for p in (50, 99))))
    return Result(
        "server_small_windows",
        f"What does the sink add to a transaction of {ROWS} rows on a server?",
        figures,
        [Grid("ms", ("", "ours, p50", "p99", "by hand, p50", "p99"), rows)],
        ["By hand, the same driver sends one INSERT of all rows on an open connection.", DURABLE],
    )


def _take_turns(url: str, name: str, windows: int) -> tuple[list[float], list[float]]:
    """Return the milliseconds of each window through the sink and by hand."""
    mode, conflict, duplicate = _MODES[name]
    values, ending = ", ".join(["(%s, %s)"] * ROWS), conflict if is_postgresql(url) else duplicate
    sink = JdbcSink(url, table="loaded", mode=mode)
    story = Story(sink)
    story.open(sink)
    sink.adopt(None, story.beginning)
    sink.prepare(words(ROWS, 0).schema)
    like = "(LIKE loaded INCLUDING ALL)" if is_postgresql(url) else "LIKE loaded"
    ask(url, f"CREATE TABLE by_hand {like}")
    ours_ms, theirs_ms = [], []
    with closing(sink), closing(server_engine(url).raw_connection()) as connection:
        for number in range(_WARM_UP + windows):
            rows, window = words(ROWS, number), story.window()
            parameters = [value for row in rows.to_pylist() for value in row.values()]
            start_s = time.perf_counter()
            sink.prepare(rows.schema)
            sink.stage(window, rows)
            sink.hold(window)
            sink.committed(window.id)
            held_s = time.perf_counter()
            connection.cursor().execute(f"INSERT INTO by_hand VALUES {values} {ending}", parameters)
            connection.commit()
            theirs_ms.append((time.perf_counter() - held_s) * 1000)
            ours_ms.append((held_s - start_s) * 1000)
    return ours_ms[_WARM_UP:], theirs_ms[_WARM_UP:]


def words(count: int, seed: int) -> pyarrow.Table:
    """Generate distinct words with counts. Half of them also occur with the next seed."""
    first = seed * count // 2
    names = [f"word{(first + number) * 7919 % _KEYS}" for number in range(count)]
    return pyarrow.table({"word": names, "n": pyarrow.array(range(count), pyarrow.int64())})


if __name__ == "__main__":
    alone(measure, full=300, quick=40)
