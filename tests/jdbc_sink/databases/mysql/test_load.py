"""The two ways in which rows reach the server."""

import pyarrow
import pymysql
import pytest
import sqlalchemy

from jdbc_sink import sql
from jdbc_sink.databases.mysql import load as mysql_load
from windowed_base.clients.sql.servers import server_engine
from windowed_base.messages.errors import NotHeld


def loads(shop):
    return int(shop.ask("SHOW GLOBAL STATUS LIKE 'Com_load'")[0][1])


def test_a_window_may_be_larger_than_a_packet(shop, each_loader):
    shop.set_global("max_allowed_packet", 65_536)
    shop.open()
    texts = [f"{k}'\\\t" * 100 for k in range(3000)]
    shop.hold(k=range(3000), text=texts, raw=[text[:9].encode() for text in texts])
    assert shop.rows() == [(k, text, text[:9].encode()) for k, text in enumerate(texts)]


def test_a_value_larger_than_a_packet_is_refused_by_insert(shop):
    shop.set_global("max_allowed_packet", 65_536)
    shop.set_global("local_infile", 0)
    shop.open()
    with pytest.raises(NotHeld, match="max_allowed_packet is 65536"):
        shop.hold(text=["a", "a" * 70_000])
    assert shop.is_untouched()


def test_a_duplicate_is_noticed_even_if_the_server_keeps_no_warnings(shop):
    shop.set_global("max_error_count", 0)
    shop.open("(k INT PRIMARY KEY)")
    with pytest.raises(NotHeld):
        shop.hold(k=[1, 1])
    assert shop.is_untouched()


def test_only_the_rows_are_sent_whichever_file_the_server_names(shop, tmp_path, monkeypatch):
    (tmp_path / "rows").write_text("from the file\n")
    monkeypatch.chdir(tmp_path)
    shop.open()
    before = loads(shop)
    shop.hold(k=["from the window"])
    assert (shop.rows(), loads(shop)) == ([("from the window",)], before + 1)


def test_no_other_statement_makes_the_connection_send_a_file(shop, tmp_path):
    (tmp_path / "file").write_text("1\n")
    load = f"LOAD DATA LOCAL INFILE '{tmp_path}/file' INTO TABLE t"
    shop.open("(k INT)", mode=sql("SELECT * FROM {rows}", load))
    with pytest.raises(NotHeld, match="local_infile"):
        shop.hold(k=[1])
    assert shop.is_untouched()


def test_the_users_engine_keeps_its_settings(shop):
    url = shop.url.replace("mysql", "mysql+pymysql", 1)
    engine = sqlalchemy.create_engine(url, connect_args={"init_command": "SET time_zone='+03:00'"})
    shop.cleanup.callback(engine.dispose)
    shop.open(database=engine)
    shop.hold(k=[1])
    shop.sink.close()
    with engine.connect() as connection:
        assert connection.exec_driver_sql("SELECT k, @@time_zone FROM t").all() == [(1, "+03:00")]


def test_a_load_whose_source_fails_cannot_be_committed(shop):
    batch = pyarrow.record_batch({"k": [1]})

    def batches():
        yield batch
        raise LookupError

    shop.ask("CREATE TABLE t (k INT)")
    with server_engine(shop.url).connect() as connection:
        driver = connection.connection.driver_connection
        with pytest.raises(LookupError):
            mysql_load.load_rows(driver, "t", batch.schema, batches())
        with pytest.raises(pymysql.InterfaceError):
            driver.commit()
        connection.invalidate()
    assert shop.rows() == []
