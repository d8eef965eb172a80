"""Implicit commits and deadlocks, which end a transaction without being asked to."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest
import sqlalchemy
from hypothesis import given, settings, strategies
from pymysql.converters import escape_string

from jdbc_sink import call, sql
from jdbc_sink.databases.mysql.transactions import ends_transaction
from jdbc_sink.errors import DatabaseUnusable, TransactionEnded
from tests.servers import connect
from windowed_base.messages.errors import NotHeld

COPY = "INSERT INTO t SELECT * FROM {rows}"


@pytest.mark.parametrize(
    "statement",
    [
        "TRUNCATE t",
        "-- it's new\nCREATE TABLE u (k INT)",
        "/*!50000 ALTER TABLE t ADD n INT */",
        "# now\nlock tables t write",
        "SET @a = 1, @@autocommit = 1",
        "ANALYZE TABLE t",
        "BEGIN",
    ],
)
def test_a_statement_that_would_commit_is_blocked(shop, statement):
    shop.open("(k INT)", mode=sql(COPY, statement))
    with pytest.raises(TransactionEnded, match="blocked"):
        shop.hold(k=[1])
    assert shop.is_untouched()


def test_temporary_tables_and_savepoints_are_allowed(shop):
    statements = ("CREATE TEMPORARY TABLE u (k INT)", "DROP TEMPORARY TABLE u", "SAVEPOINT mine")
    shop.open("(k INT)", mode=sql(*statements, COPY, "ROLLBACK TO mine", COPY))
    shop.hold(k=[1])
    assert shop.rows() == [(1,)]


@settings(max_examples=60, derandomize=True, deadline=None, database=None)
@given(strategies.lists(strategies.sampled_from([*"'\"`\\#\n", "; commit ", "/*", "*/", "-- "])))
def test_the_text_of_a_string_is_not_a_statement(parts):
    query = f"SELECT '{escape_string(''.join(parts))}'"
    assert not ends_transaction(query)
    assert ends_transaction(f"{query}; DROP TABLE t")


def test_a_commit_inside_a_procedure_is_reported(shop):
    shop.ask("CREATE PROCEDURE restarts() START TRANSACTION")
    shop.open("(k INT)", mode=sql("CALL restarts()", COPY))
    with pytest.raises(TransactionEnded, match="may be partly written"):
        shop.hold(k=[1])


def deadlock(shop, connection):
    """Make the connection a deadlock's victim, which is the transaction with fewer changes."""
    with connect(shop.url) as rival, rival.cursor() as cursor, ThreadPoolExecutor() as pool:
        rival.begin()
        cursor.executemany("INSERT INTO t VALUES (%s)", [(k,) for k in range(100, 200)])
        pool.submit(cursor.execute, "SELECT * FROM window_ledger FOR UPDATE")
        connection.exec_driver_sql("INSERT INTO t VALUES (100)")


def test_a_window_is_written_again_after_a_deadlock(shop):
    attempts = []

    def write(connection, rows, window):
        attempts.append(window.id)
        connection.exec_driver_sql("INSERT INTO t VALUES (1)")
        if len(attempts) == 1:
            deadlock(shop, connection)

    shop.open("(k INT PRIMARY KEY)", mode=call(write), lock_wait_s=120)
    window = shop.stage(k=[1])
    with pytest.raises(NotHeld, match="Deadlock") as failed:
        shop.sink.hold(window)
    assert failed.value.passing
    shop.sink.hold(window)
    assert (shop.rows(), len(attempts)) == ([(1,)], 2)


def test_rows_after_a_suppressed_deadlock_are_not_committed_without_the_ledger(shop):
    def write(connection, rows, window):
        with suppress(sqlalchemy.exc.OperationalError):
            deadlock(shop, connection)
        connection.exec_driver_sql("INSERT INTO t VALUES (1)")

    shop.open("(k INT PRIMARY KEY)", mode=call(write), lock_wait_s=120)
    with pytest.raises(TransactionEnded):
        shop.hold(k=[1])
    assert shop.is_untouched()


def test_the_autocommit_of_a_driver_is_switched_off(shop):
    engine = sqlalchemy.create_engine("mysql+pymysql://", creator=lambda: connect(shop.url))
    shop.open("(k INT PRIMARY KEY)", database=engine)
    with pytest.raises(NotHeld, match="Duplicate"):
        shop.hold(k=[1, 1])
    assert shop.is_untouched()


def test_a_connection_that_cannot_send_all_characters_is_refused(shop):
    url = shop.url.replace("mysql", "mysql+pymysql", 1)
    with pytest.raises(DatabaseUnusable, match="charset=utf8mb4"):
        shop.open(database=sqlalchemy.create_engine(f"{url}?charset=latin1"))
