"""What the sink would send to SQL Server and Oracle. No server takes part."""

from datetime import UTC, date, datetime
from decimal import Decimal
from types import SimpleNamespace

import pyarrow
import pytest
import sqlalchemy
from sqlalchemy.dialects import mssql, oracle

from jdbc_sink import accumulate
from jdbc_sink.dialects import database_of
from jdbc_sink.generic.modes import Target
from jdbc_sink.generic.types import DialectTypes
from jdbc_sink.ledgers.ledger import Ledger
from jdbc_sink.modes import with_statements
from windowed_base.clients.sql.databases.names import TableName

NOON = datetime.fromisoformat("2024-01-01 12:00")


def database(name):
    return database_of(sqlalchemy.create_mock_engine(f"{name}://", None))[0]


def compiled(statement, module):
    return " ".join(str(statement.compile(dialect=module.dialect(paramstyle="named"))).split())


@pytest.mark.parametrize(
    ("value", "on_mssql", "on_oracle"),
    [
        (1, "BIGINT", "NUMBER(19)"),
        (0.1, "DOUBLE PRECISION", "BINARY_DOUBLE"),
        (Decimal("1.25"), "NUMERIC(3, 2)", "NUMERIC(3, 2)"),
        ("é", "NVARCHAR(max) COLLATE Latin1_General_100_BIN2", "VARCHAR2(4000 CHAR)"),
        (date(2024, 1, 1), "DATE", "DATE"),
        (NOON, "DATETIME2", "TIMESTAMP"),
        (NOON.replace(tzinfo=UTC), "DATETIMEOFFSET", "TIMESTAMP"),
    ],
)
def test_types_of_new_columns(value, on_mssql, on_oracle):
    schema = pyarrow.table({"v": [value]}).schema
    assert database("mssql").types.column_types(schema) == ({"v": on_mssql}, [])
    assert database("oracle").types.column_types(schema) == ({"v": on_oracle}, [])


@pytest.mark.parametrize(
    ("module", "kind", "expected"),
    [
        (mssql, mssql.BIT(), pyarrow.bool_()),
        (mssql, mssql.FLOAT(53), pyarrow.float64()),
        (mssql, mssql.REAL(), pyarrow.float32()),
        (mssql, mssql.DATETIMEOFFSET(), pyarrow.timestamp("us", "UTC")),
        (mssql, mssql.SMALLDATETIME(), pyarrow.null()),
        (oracle, oracle.NUMBER(19, 0), pyarrow.decimal128(19, 0)),
        (oracle, oracle.NUMBER(9, 2), pyarrow.decimal128(9, 2)),
        (oracle, oracle.DATE(), pyarrow.date32()),
        (oracle, oracle.TIMESTAMP(timezone=True), pyarrow.null()),
        (oracle, sqlalchemy.types.NullType(), pyarrow.null()),
    ],
)
def test_what_existing_columns_store(module, kind, expected):
    types = DialectTypes(module.dialect())
    assert types.to_arrow(types.name(types.reflected(kind))) == expected


@pytest.mark.parametrize(
    ("kind", "good", "bad"),
    [
        (mssql.VARCHAR(9), "a", "漢"),
        (mssql.NVARCHAR(1), "漢", "ab"),
        (mssql.DATETIME(), NOON.replace(microsecond=10_000), NOON.replace(microsecond=1000)),
    ],
)
def test_values_that_sql_server_would_change(kind, good, bad):
    types = DialectTypes(mssql.dialect())
    check = types.value_check(types.name(kind))
    assert check(pyarrow.chunked_array([[good, None]])) is None
    assert str(bad) in check(pyarrow.chunked_array([[good, bad]]))[0]


@pytest.mark.parametrize("empty", ["", b""])
def test_oracle_gets_no_empty_strings(empty):
    column = pyarrow.chunked_array([[None, empty]])
    assert database("oracle").values.bad_value(column) == (repr(empty), "Oracle would store NULL")
    assert database("mssql").values.bad_value(column) is None


@pytest.mark.parametrize(("module", "name"), [(mssql, "[order]"), (oracle, '"order"')])
def test_statements_of_a_merge(module, name):
    sent = []

    def execute(statement, parameters=None):
        sent.append(compiled(statement, module))
        return [(1, 1)]

    target = Target(TableName("order", None), dict.fromkeys("abnm", sqlalchemy.Integer()))
    rows = pyarrow.table({column: [1, 2] for column in "abnm"})
    mode = with_statements(accumulate(["a", "b"], add=["n"], max=["m"]))
    target.write(SimpleNamespace(execute=execute), mode, rows, 1)
    assert [text.replace(f"{name}.", "") for text in sent] == [
        f"SELECT a, b FROM {name} WHERE a = :c0_1 AND b = :c1_1 OR a = :c0_2 AND b = :c1_2",
        (
            f"UPDATE {name} SET n=coalesce(n + :new_c2, n, :new_c2),"
            " m=CASE WHEN (m IS NULL OR :new_c3 > m) THEN :new_c3 ELSE m END"
            " WHERE a = :new_c0 AND b = :new_c1"
        ),
        f"INSERT INTO {name} (a, b, n, m) VALUES (:c0, :c1, :c2, :c3)",
    ]


@pytest.mark.parametrize(
    ("module", "column", "lock"),
    [
        (mssql, "mode NVARCHAR(2000)", "WITH (UPDLOCK)"),
        (oracle, '"mode" VARCHAR2(2000 CHAR)', "FOR UPDATE"),
    ],
)
def test_the_ledger_can_be_compared_and_locked(module, column, lock):
    found = database(module.dialect.name)
    table = Ledger(TableName("ledger", None), found, "pipeline", "sink").table
    assert column in compiled(sqlalchemy.schema.CreateTable(table), module)
    assert compiled(found.transactions.locking_query(table.select()), module).endswith(
        f"FROM ledger {lock}"
    )
