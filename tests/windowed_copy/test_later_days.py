"""A copy of files or topics gets other flags, other fields or a newer version on a later day."""

import json
from datetime import date
from unittest.mock import patch

import pytest

from connectors.files.reading.schemas import Schemas
from connectors.kafka.reading.columns import TopicColumns
from tests.connectors.table.gear import ask
from tests.windowed_copy.gear import FIRST, LITE, ORDERS, SHOP, put, rows
from windowlog.errors import KitWarning, NothingExcluded


class Folder:
    planner = Schemas
    url = "in/"
    count = 0

    def send(self, **record):
        self.count += 1
        put(f"in/{self.count}.jsonl", json.dumps(record) + "\n")


class Topic:
    planner = TopicColumns

    def __init__(self, broker):
        self.broker = broker
        self.name = broker.create()
        self.url = f"kafka://{broker.bootstrap}/{self.name}"

    def send(self, **record):
        key = json.dumps({"id": record["id"]})
        self.broker.send(self.name, json.dumps(record).encode(), key=key.encode())


def check_later_exclusions(copy, origin, flags=""):
    line = f"{origin.url} {LITE} --table orders {flags}"
    origin.send(id=1, item="pen", pin=None)
    copy(line)
    with pytest.warns(NothingExcluded, match="'pni'"):
        copy(f"{line} --exclude-columns pni")
    line += " --exclude-columns pin,token"
    origin.send(id=2, item="ink", pin=7, token="x")
    copy(line)
    origin.send(id=3, item="pad")
    copy(line)
    assert "lacks" not in copy.said
    copy(line)
    assert rows(columns="*") == [(1, "pen", None), (2, "ink", None), (3, "pad", None)]


@pytest.mark.slow
def test_only_a_misspelt_exclusion_of_files_is_reported(copy):
    check_later_exclusions(copy, Folder())


@pytest.mark.parametrize("flags", ["", "--key @record_key"])
def test_only_a_misspelt_exclusion_of_a_topic_is_reported(copy, broker, flags):
    check_later_exclusions(copy, Topic(broker), flags)


def test_a_column_that_has_had_no_value_can_be_excluded(copy):
    put("landing/a.csv", "id,item,pin\n1,pen,\n")
    copy(ORDERS)
    put("landing/b.csv", "id,item,pin\n2,ink,7\n")
    copy(f"{ORDERS} --exclude-columns pin")
    assert rows(columns="id, pin") == [(1, None), (2, None)]


def test_an_exclusion_is_checked_against_the_schema_and_the_files(copy):
    copy(f"{ORDERS} --schema 'id int, item string' --exclude-columns itme", 1)
    copy.paste()
    copy(f"{ORDERS}2 --schema 'id int' --exclude-columns item")
    assert ask(LITE, "SELECT * FROM orders") == ask(LITE, "SELECT * FROM orders2") == [(1,), (2,)]


@pytest.mark.parametrize("later", [{"Credit Card": 7}, {"credit_card": {"number": 7}}])
def test_an_excluded_column_does_not_return_under_another_name(copy, later):
    origin = Folder()
    for (number, item), secret in zip(FIRST, [{"credit_card": None}, later], strict=True):
        origin.send(id=number, item=item, **secret)
        copy(f"in/ {LITE} --table orders --flatten --exclude-columns credit_card")
    assert rows(columns="*") == FIRST


def test_an_excluded_object_inside_a_record_is_not_flattened(copy, broker):
    origin = Topic(broker)
    for (number, item), card in zip(FIRST, [None, {"number": 7}], strict=True):
        origin.send(id=number, sale={"item": item, "card": card})
        copy(line := f"{origin.url} {LITE} --table orders --flatten --exclude-columns sale_card")
    copy(line)
    assert rows(columns="*") == FIRST


@pytest.mark.parametrize("is_topic", [False, True])
def test_the_remedy_for_a_nul_keeps_its_row_aside(copy, broker, postgresql_url, is_topic):
    origin = Topic(broker) if is_topic else Folder()
    origin.send(id=1, item="pen")
    copy(line := f"{origin.url} {postgresql_url} --table orders")
    origin.send(id=2, item="ink")
    origin.send(id=3, item="a\0b")
    assert "cannot contain NUL" in copy(line, 1)
    copy(line + copy.commands[0].partition("--table orders")[2])
    assert rows(url=postgresql_url) == FIRST
    assert ask(postgresql_url, "SELECT count(*) FROM rejected") == [(1,)]


def check_days_of_an_old_window(copy, origin):
    ask(SHOP, "CREATE TABLE orders (id int, born date)")
    origin.send(id=1, born=7000)
    line = f"{origin.url} {SHOP} --table orders -s epoch_unit=ms"
    with (
        patch.object(origin.planner, "_json_mark", return_value={}),
        pytest.warns(KitWarning, match="in born .* 1970-01-01 .* --start-over"),
    ):
        copy(line)
    assert rows(url=SHOP, columns="*") == [(1, date(1970, 1, 1))]
    copy(f"{line} --start-over --apply")
    assert rows(url=SHOP, columns="*") == [(1, date(1989, 3, 2))]


@pytest.mark.slow
def test_an_old_window_of_files_warns_of_its_days(copy):
    check_days_of_an_old_window(copy, Folder())


def test_an_old_window_of_a_topic_warns_of_its_days(copy, broker):
    check_days_of_an_old_window(copy, Topic(broker))
