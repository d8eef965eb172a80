"""An empty schema for each test, with sinks that write to it."""

from contextlib import ExitStack, closing

import pyarrow
import pytest
import sqlalchemy

from jdbc_sink import JdbcSink
from tests.machine import absent
from tests.servers import connect
from windowed.testing.sink_story import Story


class Shop:
    """A database, and the sink that was last opened on it."""

    def __init__(self, url, connection, stack):
        self.url, self._connection, self._stack = url, connection, stack

    def ask(self, query):
        if "icu" in query and not self.ask("SELECT 1 FROM pg_collation WHERE collprovider = 'i'"):
            absent("a PostgreSQL that was built with ICU")
        cursor = self._connection.execute(query)
        return cursor.fetchall() if cursor.description else []

    def texts(self, column="v", table="t"):
        """Return a column as the server prints it. Rows of one page keep their order."""
        return [text for (text,) in self.ask(f"SELECT ({column})::text FROM {table}")]

    def engine(self, driver="psycopg", **connect_args):
        url = sqlalchemy.make_url(self.url).set(drivername=f"postgresql+{driver}")
        engine = sqlalchemy.create_engine(url, connect_args=connect_args)
        self._stack.callback(engine.dispose)
        return engine

    def open(self, database=None, table="t", **arguments):
        self.sink = JdbcSink(database or self.url, table=table, **arguments)
        self._stack.callback(self.sink.close)
        self._story = Story(self.sink)
        self._story.open(self.sink)
        self.sink.adopt(None, self._story.beginning)
        return self

    def stage(self, **columns):
        rows, window = pyarrow.table(columns), self._story.window()
        self.sink.prepare(rows.schema)
        self.sink.stage(window, rows)
        return window

    def write(self, **columns):
        self.sink.hold(self.stage(**columns))
        return self


@pytest.fixture(scope="package")
def shop_database(postgresql):
    url = postgresql.create_database()
    yield url
    postgresql.drop_database(url)


@pytest.fixture
def shop(shop_database):
    with closing(connect(shop_database)) as connection, ExitStack() as stack:
        connection.execute(
            "DROP SCHEMA IF EXISTS public, other CASCADE; CREATE SCHEMA public;"
            " CREATE SCHEMA other; SET TimeZone = 'UTC'"
        )
        yield Shop(shop_database, connection, stack)


@pytest.fixture(params=["psycopg", "psycopg2"])
def driver(request):
    return request.param
