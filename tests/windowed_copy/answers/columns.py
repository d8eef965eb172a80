"""The columns that go through every source, each with the values of its first and second day."""

from dataclasses import dataclass, field
from decimal import Decimal

DATABASES = ("postgresql", "mariadb", "sqlite", "duckdb")
# Stands for the sources whose records have no declared types.
RECORDS = "records"


@dataclass(frozen=True)
class Column:
    """A column of the source.

    Attributes:
        types: By database, its declared type. Only the sources that are named here have it.
        first: Its two values on the first day. A filter looks for the first one that is not NULL.
        partner: The column that it is joined with, by default itself.
        later_types: By database, the type to which it is altered before the second day.
    """

    name: str
    types: dict
    first: tuple
    second: tuple
    partner: str = ""
    later_types: dict = field(default_factory=dict)

    @property
    def sought(self):
        return next(value for value in (*self.first, *self.second) if value is not None)


def everywhere(usual, **others):
    return dict.fromkeys(DATABASES, usual) | {RECORDS: ""} | others


def decimals(*texts):
    return tuple(map(Decimal, texts))


COLUMNS = [
    Column(
        "whole",
        everywhere("integer"),
        (9, 100),
        (-5, 2**40),
        later_types=dict.fromkeys(("postgresql", "mariadb", "duckdb"), "bigint"),
    ),
    Column("price", everywhere("numeric(10,2)"), decimals("9.91", "25.86"), (100, None)),
    Column(
        "amount",
        {"postgresql": "numeric", "mariadb": "decimal(65,30)", "sqlite": "numeric", RECORDS: ""},
        (9, 100),
        decimals("25.125", "1234567890.5"),
    ),
    Column(
        "huge",
        {"mariadb": "bigint unsigned", "duckdb": "hugeint"},
        (9, 100),
        (25, 10**14),
    ),
    Column("ratio", everywhere("double precision"), (9.5, 100.25), (-0.5, 25.0)),
    Column("refund", everywhere("integer"), (None, None), (9, 100)),
    Column("shipped", everywhere("date"), (None, None), ("2026-01-09", "2025-12-31")),
    Column(
        "paid",
        dict.fromkeys(("postgresql", "sqlite", "duckdb", RECORDS), "boolean"),
        (True, False),
        (True, None),
    ),
    # MySQL's BOOLEAN is an integer, and may hold any.
    Column("paid", {"mariadb": "boolean"}, (1, 0), (2, None)),
    Column("active", {"mariadb": "bit(1)"}, (True, False), (True, None)),
    Column("region", everywhere("varchar(8)"), ("north", "south"), ("east", None)),
    Column(
        "code",
        dict.fromkeys(DATABASES, "char(8)"),
        ("north", "south"),
        ("west", "north"),
        partner="region",
    ),
    Column("zip", everywhere("varchar(5)"), ("01067", "10115"), ("20095", "00100")),
    Column("born", everywhere("date"), ("1989-03-02", "2001-12-31"), ("1969-12-31", None)),
    Column(
        "made",
        everywhere("timestamp", mariadb="datetime(6)", sqlite="datetime"),
        ("2026-01-02 11:00:00", "2025-12-30 10:00:00"),
        ("2026-01-02 11:00:00.250", "2026-01-02 00:00:00"),
    ),
    Column(
        "opens",
        dict.fromkeys(DATABASES, "time"),
        ("09:30:00", "10:00:00"),
        ("23:59:59", "00:00:00"),
    ),
    Column(
        "size",
        {"postgresql": "shirt_size", "duckdb": "enum('small', 'medium', 'large')"},
        ("medium", "small"),
        ("large", "small"),
    ),
    Column(
        "login",
        {"mariadb": "varchar(8) COLLATE utf8mb4_general_ci", "sqlite": "text COLLATE NOCASE"},
        ("ann", "Ann"),
        ("Zoe", "bob"),
    ),
    Column(
        "waited",
        dict.fromkeys(("postgresql", "duckdb"), "interval"),
        ("9 days", "100 days"),
        ("25 days", "1 day"),
    ),
]
