"""Sinks, pipelines and users on a server."""

import secrets
import time
from contextlib import ExitStack, closing

import pytest
import sqlalchemy

from jdbc_sink import JdbcSink
from tests.proxy import LIMIT_S, Proxy
from tests.servers import ask
from windowed import Listener, Pipeline, RetryPolicy
from windowed.testing import RowsInput
from windowed.testing.sink_story import Story

WORD = "in every row"


def either(url, postgresql, mariadb):
    return postgresql if "postgres" in url[:16] else mariadb


def changed(url, **parts):
    return sqlalchemy.make_url(url)._replace(**parts).render_as_string(hide_password=False)


def numbers(url):
    return [n for (n,) in ask(url, "SELECT n FROM words ORDER BY n")]


def wait_until(condition, pause_s=0.02):
    limit = time.monotonic() + LIMIT_S
    while not condition():
        assert time.monotonic() < limit
        time.sleep(pause_s)


def wait_for_a_blocked_session(url, *futures):
    """Also return if a future, which should have been blocked, is done."""
    query = either(
        url,
        "SELECT 1 FROM pg_locks WHERE NOT granted",
        "SHOW GLOBAL STATUS WHERE variable_name = 'Innodb_row_lock_current_waits' AND value > 0",
    )
    wait_until(lambda: ask(url, query) or any(future.done() for future in futures))


class After(Listener):
    """Does something once, when a window has been committed."""

    def __init__(self, window_id, action):
        self.actions = {window_id: action}

    def committed(self, window):
        self.actions.pop(window.id, lambda: None)()


@pytest.fixture
def service(request, server_url):
    return request.getfixturevalue(either(server_url, "postgresql", "mariadb"))


@pytest.fixture
def proxy(server_url):
    with Proxy(server_url) as proxy:
        yield proxy


@pytest.fixture
def sink_on():
    """Returns a sink that waits long for locks and outages, and is closed after the test."""
    with ExitStack() as stack:
        usual = {"table": "words", "lock_wait_s": LIMIT_S}
        yield lambda url, **options: stack.enter_context(closing(JdbcSink(url, **usual | options)))


@pytest.fixture
def story_on(sink_on):
    """Returns the story of a sink that has its ledger row."""

    def make(url, **options):
        story = Story(sink_on(url, **options))
        story.open(story.sink).adopt(None, story.beginning)
        return story

    return make


@pytest.fixture
def pipeline_on(sink_on, tmp_path):
    """Returns a pipeline whose windows write the numbers 1 to `count`."""

    def make(url, count=3, **options):
        rows = RowsInput([[(WORD, n + 1)] for n in range(count)], schema="word string, n bigint")
        return Pipeline(
            "numbers",
            inputs={"rows": rows},
            transform=lambda rows: rows,
            sinks={"out": sink_on(url, **options)},
            log=tmp_path / "log",
            retry=RetryPolicy(max_pause_s=0.05),
        )

    return make


class User:
    """A new user with the rights in docs/connectors/databases.md. `url` has no password."""

    def __init__(self, administrator):
        self._administrator = administrator
        self.name = f"u{secrets.token_hex(6)}"
        self.url = changed(administrator, username=self.name, password=None)
        rights = either(
            administrator,
            "USAGE, CREATE ON SCHEMA public",
            "SELECT, INSERT, UPDATE, DELETE, CREATE, CREATE TEMPORARY TABLES ON *",
        )
        ask(administrator, f"CREATE USER {self.name}")
        ask(administrator, f"GRANT {rights} TO {self.name}")
        self.new_password()

    def new_password(self, start=""):
        self.password = start + secrets.token_hex(8)
        how = either(self.url, "PASSWORD", "IDENTIFIED BY")
        ask(self._administrator, f"ALTER USER {self.name} {how} '{self.password}'")


@pytest.fixture
def user(server_url):
    return User(server_url)
