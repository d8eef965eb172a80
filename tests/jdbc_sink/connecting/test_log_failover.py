"""A failover to a replica that lacks the newest records of the window log."""

from contextlib import closing

import pytest

from jdbc_sink.errors import CommitsLost
from tests.jdbc_sink.connecting.conftest import After, numbers
from tests.servers import ask
from windowed import Pipeline
from windowed.testing import RowsInput
from windowed_base.messages.errors import StorageFailed
from windowlog.storage import database_table
from windowlog.storage.database import DatabaseStorage

TABLES = ("words", "window_ledger", "window_log")


def test_windows_that_log_and_sink_both_lost_are_replayed(server_url, proxy, sink_on):
    def replicate():
        for table in TABLES:
            ask(server_url, f"CREATE TABLE old_{table} AS SELECT * FROM {table}")

    def promote():
        for table in TABLES:
            ask(server_url, f"DELETE FROM {table}")
            ask(server_url, f"INSERT INTO {table} SELECT * FROM old_{table}")
        proxy.cut_all()

    pipeline = Pipeline(
        "numbers",
        inputs={"rows": RowsInput([[(n,)] for n in (1, 2, 3, 4)], schema="n bigint")},
        transform=lambda rows: rows,
        sinks={"out": sink_on(proxy.url)},
        log=proxy.url,
    )
    with pytest.raises(CommitsLost):
        pipeline.run(None, listeners=[After(1, replicate), After(3, promote)])
    pipeline.run(None)
    assert numbers(server_url) == [1, 2, 3, 4]


def test_only_recent_records_that_were_not_deleted_come_back(server_url, proxy, monkeypatch):
    monkeypatch.setattr(database_table, "_RECENT_BYTES", 2)
    with closing(DatabaseStorage(proxy.url)) as storage:
        for name in "abcd":
            storage.create(name, name.encode())
        storage.delete("c")
        ask(server_url, "DELETE FROM window_log")
        proxy.cut_all()
        assert [storage.read(name) for name in storage.list()] == [b"b", b"d"]


def test_nothing_is_added_to_what_another_driver_has_logged_instead(server_url, proxy):
    with closing(DatabaseStorage(proxy.url)) as ours, closing(DatabaseStorage(server_url)) as other:
        ours.create("a", b"ours")
        ours.create("b", b"ours")
        ask(server_url, "DELETE FROM window_log")
        proxy.cut_all()
        other.create("a", b"theirs")
        with pytest.raises(StorageFailed, match="another driver"):
            ours.create("c", b"ours")
        assert other.list() == ["a"]
        ours.close()
        assert ours.read("a") == b"theirs"
