"""A sink on an empty database of MariaDB or MySQL."""

from contextlib import ExitStack

import pyarrow
import pytest

from jdbc_sink import JdbcSink
from tests.servers import ask
from windowed.testing.sink_story import Story


class Shop:
    """A database whose table `t` a sink fills."""

    def __init__(self, url, cleanup):
        self.url = url
        self.cleanup = cleanup

    def ask(self, sql):
        return ask(self.url, sql)

    def set_global(self, name, value):
        """Change a setting of the server until the test ends."""
        [before] = self.ask(f"SELECT @@GLOBAL.{name}")
        self.cleanup.callback(ask, self.url, f"SET GLOBAL {name} = %s", before)
        ask(self.url, f"SET GLOBAL {name} = %s", (value,))

    def open(self, definition=None, database=None, **arguments):
        """Open the sink, after creating the table if there is a definition."""
        if definition:
            self.ask(f"CREATE TABLE t {definition}")
        self.sink = JdbcSink(database or self.url, **{"table": "t", **arguments})
        self.cleanup.callback(self.sink.close)
        self.story = Story(self.sink)
        self.story.open(self.sink)
        self.sink.adopt(None, self.story.beginning)

    def stage(self, **columns):
        """Stage the next window."""
        rows, window = pyarrow.table(columns), self.story.window()
        self.sink.prepare(rows.schema)
        self.sink.stage(window, rows)
        return window

    def hold(self, **columns):
        self.sink.hold(self.stage(**columns))

    def rows(self, what="*"):
        return self.ask(f"SELECT {what} FROM t ORDER BY 1")

    def is_untouched(self):
        return self.rows() == [] and self.sink.held() == self.story.beginning


@pytest.fixture
def shop(mariadb_url):
    with ExitStack() as cleanup:
        shop = Shop(mariadb_url, cleanup)
        shop.set_global("local_infile", 1)
        yield shop


@pytest.fixture(params=["load_data", "insert"])
def each_loader(request, shop):
    shop.set_global("local_infile", int(request.param == "load_data"))
    return request.param
