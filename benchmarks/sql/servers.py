"""Database servers to measure against, and the rows that all their benchmarks write."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any

from windowed.testing.services import MariaDbService, PostgresService
from windowed_base.clients.sql.servers import server_engine

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession

TABLE = "orders"
DURABLE = "The server shares this machine's cores and syncs every commit to its disk."

# Each column's SQL type, and the Spark expression that fills it.
COLUMNS = {
    "id": ("bigint", "id"),
    "customer": ("integer", "int(pmod(hash(id), 100000))"),
    "product": ("text", "concat('product-', pmod(hash(id, 1), 5000))"),
    "note": ("text", "concat('order number ', id)"),
    "price": ("decimal(12, 2)", "cast(id % 100000 / 100 AS decimal(12, 2))"),
    "weight": ("double precision", "id * 0.25D"),
    "paid": ("boolean", "id % 3 = 0"),
    "ordered_at": ("timestamptz", "timestamp_seconds(1700000000 + id)"),
}


@contextmanager
def postgresql(folder: Path) -> Iterator[str]:
    """Start PostgreSQL with its default settings, and yield the URL of an empty database."""
    with PostgresService(folder / "postgresql") as service:
        yield service.create_database()


@contextmanager
def mariadb(folder: Path) -> Iterator[str]:
    """Start MariaDB with its default settings, and yield the URL of an empty database."""
    with MariaDbService(folder / "mariadb") as service:
        yield service.create_database()


def ask(url: str, *statements: str) -> list[tuple[Any, ...]]:
    """Run the statements in one transaction, and return the rows of the last one."""
    engine = server_engine(url)
    with engine.begin() as connection:
        for statement in statements:
            result = connection.exec_driver_sql(statement)
        rows = [tuple(row) for row in result] if result.returns_rows else []
    engine.dispose()
    return rows


def is_postgresql(url: str) -> bool:
    """Return whether the URL is that of PostgreSQL."""
    return url.startswith("postgres")


def orders(spark: SparkSession, rows: int) -> DataFrame:
    """Return a frame of eight columns in two partitions, which Spark computes at each use."""
    return as_orders(spark.range(rows, numPartitions=2))


def as_orders(ids: DataFrame) -> DataFrame:
    """Derive all columns from the column `id`."""
    return ids.selectExpr(*(f"{expression} AS {name}" for name, (_, expression) in COLUMNS.items()))


def create_table(url: str, table: str = TABLE) -> None:
    """Replace the target with an empty table, and drop the ledger."""
    columns = ", ".join(f"{name} {kind}" for name, (kind, _) in COLUMNS.items())
    if not is_postgresql(url):
        columns = columns.replace("timestamptz", "datetime(6)")
    ask(url, f"DROP TABLE IF EXISTS {table}, window_ledger", f"CREATE TABLE {table} ({columns})")


def check_table(url: str, rows: int, table: str = TABLE) -> None:
    """Compare the table's counts and sums with those that `orders` must have."""
    complete = " AND ".join(f"{name} IS NOT NULL" for name in COLUMNS)
    sums = f"count(*), count(CASE WHEN {complete} THEN 1 END), sum(id), sum(id * id), sum(weight)"
    ids = rows * (rows - 1) // 2
    expected = (rows, rows, ids, ids * (2 * rows - 1) // 3, ids / 4)
    [found] = ask(url, f"SELECT {sums} FROM {table}")
    assert found == expected, f"the table has {found} instead of {expected}"
