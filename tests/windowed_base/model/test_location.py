"""When a job's source is still the same, and when it is another database."""

from dataclasses import replace
from datetime import UTC, datetime
from itertools import product

import pytest

from windowed_base.clients.sql.locating import find_words
from windowed_base.model.location import NO_DATABASE, ResolvedLocation

PRIMARY = ResolvedLocation(
    "postgresql://one/shop", instance="monday", lineage="7", schema="public", table="sales"
)
ELSEWHERE = replace(PRIMARY, address="postgresql://two/shop")
SERVERS = {
    "another host name": (ELSEWHERE, True),
    "the same, without the right to ask": (replace(ELSEWHERE, lineage=""), True),
    "restarted": (replace(PRIMARY, instance="friday"), True),
    "standby": (replace(ELSEWHERE, instance="friday", is_standby=True), True),
    "clone": (replace(ELSEWHERE, instance="friday"), False),
    "a tunnel to another server": (replace(PRIMARY, instance="friday", lineage="8"), False),
    "another schema": (replace(PRIMARY, schema="crm"), False),
    "another table": (replace(PRIMARY, table="refunds"), False),
    "files": (NO_DATABASE, False),
}


@pytest.mark.parametrize("case", SERVERS)
def test_a_server_is_known_by_its_answers(case):
    now, expected = SERVERS[case]
    assert now.continues(ResolvedLocation.from_json(PRIMARY.to_json())) == expected


def test_a_server_that_was_never_asked_is_known_by_the_name_of_its_database():
    assert ELSEWHERE.continues(ResolvedLocation("postgresql://one/shop"))
    assert not ELSEWHERE.continues(ResolvedLocation("postgresql://two/crm"))


@pytest.mark.parametrize(
    ("earlier", "now", "is_still_there", "expected"),
    [
        ("shop.db", "moved/shop.db", False, True),
        ("shop.db", "tenant/shop.db", True, False),
        ("shop.db", "crm.db", False, False),
        ("shop-2026-03-01.db", "shop-2026-03-02.db", True, True),
        ("shard1.db", "shard2.db", True, False),
    ],
)
def test_a_file_is_known_by_its_path(tmp_path, earlier, now, is_still_there, expected):
    if is_still_there:
        (tmp_path / earlier).touch()
    before, after = (ResolvedLocation(f"sqlite:///{tmp_path}/{name}") for name in (earlier, now))
    assert after.continues(before) == expected


def is_same_file(earlier, now):
    before, after = (ResolvedLocation(f"sqlite:///{name}") for name in (earlier, now))
    return after.continues(before)


NIGHTS = [
    datetime(2027, 12, 31, 23, 59, 58, tzinfo=UTC),
    datetime(2028, 2, 29, 3, 0, 4, tzinfo=UTC),
]
TIMES = ["", "_%H%M%S", "%H%M%S", "-%H%M", "T%H:%M:%SZ", " %H.%M", "_%Hh%Mm", "T%H%M%S+0100"]


@pytest.mark.parametrize(
    "day", ["%Y%m%d", "%Y-%m-%d", "%Y_%m_%d", "%Y/%m/%d", "%d.%m.%Y", "%m-%d-%Y"]
)
def test_tonights_backup_differs_only_in_its_date_and_time(day):
    for time, name in product(TIMES, ["shop7_{}.db", "{}/shop7.db", "%Y-%m-%d/shop7-{}.db"]):
        earlier, now = (night.strftime(name.format(day + time)) for night in NIGHTS)
        assert is_same_file(earlier, now), now
        assert not is_same_file(earlier, now.replace("shop7", "shop8")), now


@pytest.mark.parametrize(
    ("earlier", "now"),
    [
        ("tenant_100234", "tenant_100235"),
        ("tenant_20260230", "tenant_20260231"),
        ("tenant_20261301", "tenant_20261302"),
        ("tenant_120260301", "tenant_120260302"),
        ("tenant_202603011", "tenant_202603021"),
        ("shop_2026-03", "shop_2026-04"),
        ("shop_20260301_01", "shop_20260301_02"),
        ("shop_20260301_250000", "shop_20260302_260000"),
        ("shop", "shop20260301"),
        ("opened_20200101/shop_20260301", "opened_20200102/shop_20260302"),
    ],
)
def test_other_numbers_in_a_path_make_another_source(earlier, now):
    assert not is_same_file(f"{earlier}.db", f"{now}.db")


QUERIES = {
    "select * from {}": True,
    'SELECT * FROM "public"."{}" WHERE id > 1': True,
    "select * from refunds r, [{}] s": True,
    "with recent as (select * from `{}`) select * from recent": True,
    "select * from crm.{}": False,
    "select * from old_{0} join {0}_2 using (id)": False,
    "select count(*) as {} from refunds": False,
    "select '{0}' from refunds /* {0} */ -- {0}": False,
    "select 1": False,
}


def as_query(text):
    return replace(PRIMARY, table="", query=text, query_words=find_words(text))


@pytest.mark.parametrize("text", QUERIES)
@pytest.mark.parametrize("table", ["sales", "net sales", "sales_20260301"])
def test_a_query_must_name_one_of_the_earlier_tables(table, text):
    now = as_query(text.format(table))
    tables = (("public", "stock"), ("public", table))
    for earlier in (replace(PRIMARY, table=table), replace(PRIMARY, table="", query_tables=tables)):
        assert now.continues(ResolvedLocation.from_json(earlier.to_json())) == QUERIES[text]
    assert now.continues(replace(PRIMARY, table=""))


def test_a_query_may_name_the_table_of_the_next_day():
    earlier = replace(PRIMARY, table="sales_20260301")
    assert as_query("select * from sales_20260302").continues(earlier)


def test_the_tables_of_a_query_are_stored_in_fields_that_version_0_5_0_knows():
    location = replace(as_query("select * from sales"), query_tables=(("public", "sales"),))
    assert location.to_json().keys() == PRIMARY.to_json().keys()
    assert ResolvedLocation.from_json(location.to_json()) == location
