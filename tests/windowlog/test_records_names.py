"""Names: what is ours in a folder, in which order, and what is debris."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from windowed_base.messages.errors import BadArgument
from windowlog import records
from windowlog.records import check_name


@given(st.integers(0, 10**18 - 1), st.integers(0, 10**9 - 1))
def test_a_name_says_its_record_and_attempt(record_id: int, attempt: int) -> None:
    """And no other name does."""
    assert records.parse_record_name(records.record_name(record_id, attempt)) == (
        record_id,
        attempt,
    )


def test_names_are_as_documented() -> None:
    """Twelve digits, so that a listing is in order; more when they are needed."""
    assert records.record_name(42) == "000000000042.json"
    assert records.record_name(42, 3) == "000000000042.3.json"
    assert records.record_name(10**12) == "1000000000000.json"


@pytest.mark.parametrize(
    "name",
    [
        "",
        "42.json",
        "00000000042.json",
        "0000000000042.json",
        "000000000042.0.json",
        "000000000042.01.json",
        "000000000042.json.tmp",
        "000000000042.json~",
        " 000000000042.json",
        "000000000042.JSON",
        "000000000042.1.2.json",
        "notes.txt",
        "٠٠٠٠٠٠٠٠٠٠٤٢.json",
    ],
)
def test_a_name_written_in_another_way_is_not_ours(name: str) -> None:
    """One record, one name: copies and notes of people do not count."""
    assert records.parse_record_name(name) is None


def test_attempts_are_gathered_by_record_in_order() -> None:
    """By number, not by letter: the tenth attempt comes after the ninth."""
    names = ["000000000007.10.json", "000000000007.9.json", "x", "000000000002.json"]
    names += ["000000000007.json"]
    assert list(records.attempts_by_record(names).items()) == [(2, [0]), (7, [0, 9, 10])]
    assert records.attempts_by_record([]) == {}


@pytest.mark.parametrize("name", ["", None, 7, b"a", ["a"], ".a", "a/b", "a\0"])
def test_a_name_that_is_no_single_path_component_is_refused(name: object) -> None:
    with pytest.raises(BadArgument, match="single path component"):
        check_name(name)


def test_only_staged_names_before_the_floor_that_nobody_keeps_are_removable() -> None:
    old, kept, current = (records.new_staged_name(window_id, "run") for window_id in (3, 4, 5))
    names = ["notes.txt", "000000000001.json", old, kept, current]
    assert records.removable_names(names, [kept], floor=5) == [old]
