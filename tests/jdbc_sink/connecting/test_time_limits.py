"""The servers' real time limits: statements get smaller, or the printed statement lifts them."""

import re

import pytest

from connectors import TableInput
from jdbc_sink import JdbcSink, call
from tests.copying import Tables, copy
from tests.jdbc_sink.connecting.conftest import either
from tests.servers import ask
from windowed import RetryPolicy
from windowed_base.messages.errors import KitError

ONCE = RetryPolicy(run_attempts=1, window_attempts=1, request_timeout_s=0)


@pytest.fixture(autouse=True)
def _limited_user(server_url, user, request):
    """Statements may take a second, and each row of table t sleeps for as long as it says."""
    ask(server_url, "CREATE TABLE t (seconds DOUBLE PRECISION)")
    if server_url.startswith("postgres"):
        body = "BEGIN PERFORM pg_sleep(NEW.seconds); RETURN NEW; END"
        ask(server_url, f"CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql AS '{body}'")
        ask(server_url, f"GRANT ALL ON t TO {user.name}")
    elif request.getfixturevalue("mariadb").is_mysql:
        pytest.skip("MySQL has no time limit for a user, and none for writes.")
    action = either(server_url, "EXECUTE FUNCTION slow()", "SET @slept = SLEEP(NEW.seconds)")
    ask(server_url, f"CREATE TRIGGER slow BEFORE INSERT ON t FOR EACH ROW {action}")
    limit = either(server_url, "SET statement_timeout = '1s'", "WITH MAX_STATEMENT_TIME 1")
    ask(server_url, f"ALTER USER {user.name} {limit}")


def follow_advice(url, user, run):
    with pytest.raises(KitError, match="time limit") as raised:
        run()
    statement = re.search(r"with: (ALTER [^.\n]*)", str(raised.value))[1]
    ask(url, statement.replace("NAME", user.name))
    run()


def test_a_slow_window_arrives_at_its_first_attempt(server_url, user, tmp_path):
    sink = JdbcSink(user.url, password=user.password, table="t")
    copy(Tables({"seconds": [0.1] * 11}), sink, tmp_path, retry=ONCE)
    assert ask(server_url, "SELECT count(*) FROM t") == [(11,)]


def test_the_advice_for_a_slow_row_works(server_url, user, tmp_path):
    sink = JdbcSink(user.url, password=user.password, table="t")
    source = Tables({"seconds": [1.1]})
    follow_advice(server_url, user, lambda: copy(source, sink, tmp_path, retry=ONCE))
    assert ask(server_url, "SELECT count(*) FROM t") == [(1,)]


def test_the_advice_for_a_slow_source_works(server_url, user, tmp_path):
    ask(server_url, "INSERT INTO t VALUES (0)")
    slept = either(server_url, "pg_sleep(seconds + 1.1) IS NOT NULL", "SLEEP(seconds + 1.1) = 0")
    query = f"SELECT seconds FROM t WHERE {slept}"
    source = TableInput(user.url, password=user.password, query=query)
    sink = JdbcSink(server_url, table="copied", mode="overwrite")
    follow_advice(server_url, user, lambda: copy(source, sink, tmp_path, retry=ONCE))
    assert ask(server_url, "SELECT count(*) FROM copied") == [(1,)]


# MariaDB closes such a connection without a reason.
@pytest.mark.parametrize("server_url", ["postgresql"], indirect=True)
def test_the_advice_for_a_slow_transaction_works(server_url, user, tmp_path):
    ask(server_url, f"ALTER ROLE {user.name} SET idle_in_transaction_session_timeout = '1s'")

    def write(connection, *_):
        ask(server_url, "SELECT pg_sleep(1.2)")
        connection.exec_driver_sql("INSERT INTO t VALUES (0)")

    sink = JdbcSink(user.url, password=user.password, table="t", mode=call(write))
    source = Tables({"seconds": [0.0]})
    follow_advice(server_url, user, lambda: copy(source, sink, tmp_path, retry=ONCE))
    assert ask(server_url, "SELECT count(*) FROM t") == [(1,)]
