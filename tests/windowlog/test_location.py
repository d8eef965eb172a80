"""When a job's source is still the same, and when it is another database."""

from dataclasses import replace

import pytest

from windowlog.location import NO_DATABASE, ResolvedLocation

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
