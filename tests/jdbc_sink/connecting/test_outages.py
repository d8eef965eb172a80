"""Which failures of a sink, an input and a log count as outages."""

import shutil
from contextlib import closing

import psycopg
import pymysql
import pytest
from pymysql.constants import ER

from connectors.table.link import Link
from tests.jdbc_sink.connecting.conftest import changed
from windowed_base.clients.sql.server_errors import diagnose
from windowed_base.clients.sql.servers import server_engine
from windowed_base.clients.urls import make_engine
from windowed_base.messages.caller import calling
from windowed_base.messages.errors import KitError, Outage
from windowed_base.messages.waits import Waits
from windowlog.storage.database import DatabaseStorage


def read_table(url):
    engine = server_engine(url) if "@" in url else make_engine(url)
    Link(engine, 0, id).run("read", id)


def write_log(url):
    with closing(DatabaseStorage(url)) as storage:
        storage.create("a", b"")


def outage_of(use, *arguments):
    with pytest.raises(KitError) as caught:
        use(*arguments)
    assert not caught.value.passing
    return caught.value.outage


def test_a_refused_login_and_a_missing_database_may_be_outages(server_url, story_on):
    for use in (story_on, read_table, write_log):
        assert outage_of(use, changed(server_url, password="wrong")) is Outage.LOGIN
        assert outage_of(use, changed(server_url, database="absent")) is Outage.MISSING


@pytest.mark.parametrize("scheme", ["sqlite", "duckdb"])
def test_a_missing_folder_may_be_an_outage_unlike_a_wrong_file(scheme, story_on, tmp_path):
    (tmp_path / "text.db").write_text("no database " * 9999)
    assert outage_of(story_on, f"{scheme}:///{tmp_path}/text.db") is None
    for use in (story_on, read_table):
        assert outage_of(use, f"{scheme}:///{tmp_path}/absent/a.db") is Outage.MISSING


def test_a_service_does_not_take_a_log_without_its_folder_for_empty(tmp_path):
    (tmp_path / "disk").mkdir()
    with closing(DatabaseStorage(f"sqlite:///{tmp_path}/disk/log.db")) as storage:
        storage.create("a", b"")
    shutil.rmtree(tmp_path / "disk")
    with calling(waits=Waits(is_service=True)):
        assert outage_of(storage.read, "a") is Outage.MISSING


def test_troubles_of_the_server_itself_are_transient():
    numbers = ER.CANT_CREATE_THREAD, ER.ABORTING_CONNECTION, ER.NEW_ABORTING_CONNECTION
    errors = [pymysql.OperationalError(number, "") for number in numbers]
    for name in ("io_error", "statement_completion_unknown", "snapshot_too_old"):
        errors.append(psycopg.errors.lookup(name.upper())())
    assert all(diagnose(error).transient for error in errors)
    refused = pymysql.OperationalError(ER.NEW_ABORTING_CONNECTION, "(init_connect command failed)")
    assert not diagnose(refused).transient
