"""The rule for widening, on every pair of types and with each type's extreme values."""

from datetime import UTC, date, datetime
from decimal import Decimal
from itertools import product

import pyarrow
import pytest

from windowed_base.rows.conversion import Changed
from windowed_base.rows.widening import common_type, holds_type, widen_values, widened_type

EXACT_NUMBERS = {
    **{f"int{bits}": [-(2 ** (bits - 1)), 2 ** (bits - 1) - 1] for bits in (8, 16, 32, 64)},
    **{f"uint{bits}": [0, 2**bits - 1] for bits in (8, 32, 64)},
    pyarrow.decimal128(10, 2): [Decimal("-99999999.99")],
    pyarrow.decimal128(5, 4): [Decimal("9.9999")],
    pyarrow.decimal256(65, 30): [Decimal("9" * 35 + "." + "9" * 30)],
}
FAMILIES = [
    EXACT_NUMBERS,
    {"string": ["01067"], "large_string": ["a"]},
    {"binary": [b"\0"], pyarrow.binary(2): [b"ab"]},
    {"bool": [True]},
    {
        "timestamp[s]": [datetime.fromisoformat("2026-01-01T03")],
        "timestamp[us]": [datetime.fromisoformat("2026-01-01T03:00:00.000001")],
    },
    {
        pyarrow.timestamp("ms", "Asia/Tokyo"): [datetime(2026, 1, 1, tzinfo=UTC)],
        pyarrow.timestamp("us", "UTC"): [datetime(2026, 1, 1, 0, 0, 0, 1, tzinfo=UTC)],
    },
]
COLUMNS = [
    (family, pyarrow.chunked_array([values], kind))
    for family, columns in enumerate(FAMILIES)
    for kind, values in columns.items()
]


def test_types_of_one_meaning_have_a_common_type_that_keeps_their_values():
    for (family, one), (other_family, other) in product(COLUMNS, repeat=2):
        kind = common_type(one.type, other.type)
        assert kind == common_type(other.type, one.type)
        assert (kind is not None) == (family == other_family), (one.type, other.type)
        if kind is not None:
            assert widen_values(one, kind).to_pylist() == one.to_pylist()


def test_a_widened_column_stays_as_it_is_for_both_types():
    for (_, stored), (_, given) in product(COLUMNS, repeat=2):
        kind = widened_type(stored.type, given.type)
        for later in (stored.type, given.type, pyarrow.null()):
            assert widened_type(kind, later) == kind
        assert widened_type(pyarrow.null(), given.type) == given.type


def test_nested_types_widen_field_by_field():
    stored = pyarrow.list_(pyarrow.struct({"n": "int32", "later": "null", "gone": "bool"}))
    given = pyarrow.list_(pyarrow.struct({"new": "string", "later": "date32", "n": "int64"}))
    both = pyarrow.struct({"n": "int64", "later": "date32", "gone": "bool", "new": "string"})
    assert widened_type(stored, given) == pyarrow.list_(both)


def test_a_date_becomes_a_local_time_and_never_an_instant():
    days = pyarrow.chunked_array([[date(2026, 1, 2)]])
    kind = widened_type(days.type, pyarrow.timestamp("us"))
    assert widen_values(days, kind).to_pylist() == [datetime.fromisoformat("2026-01-02")]
    assert widened_type(days.type, pyarrow.timestamp("us", "UTC")) == days.type


def test_floats_widen_integers_that_they_hold_and_leave_money_exact():
    money = pyarrow.decimal128(12, 2)
    assert widened_type(money, pyarrow.float64()) == money
    assert widened_type(pyarrow.int64(), pyarrow.float64()) == pyarrow.float64()
    with pytest.raises(Changed, match="9007199254740993"):
        widen_values(pyarrow.chunked_array([[2**53 + 1]]), pyarrow.float64())


def test_a_column_becomes_text_only_where_that_is_allowed():
    assert widened_type(pyarrow.int64(), pyarrow.string()) == pyarrow.int64()
    assert widened_type(pyarrow.int64(), pyarrow.string(), to_text=True) == pyarrow.string()
    assert widened_type(pyarrow.string(), pyarrow.int64(), to_text=True) == pyarrow.string()


def test_a_type_is_said_to_hold_another_only_if_it_keeps_its_extremes():
    fine = pyarrow.decimal128(38, 30)
    for stored in [fine, pyarrow.float64(), *(column.type for _, column in COLUMNS)]:
        for _, given in COLUMNS:
            if holds_type(stored, given.type):
                assert widen_values(given, stored).to_pylist() == given.to_pylist()
    assert holds_type(pyarrow.list_(fine), pyarrow.list_(pyarrow.int16()))


def test_an_unsigned_column_stays_for_sparks_signed_integers_of_its_size():
    assert widened_type(pyarrow.uint64(), pyarrow.int64()) == pyarrow.uint64()
    assert widened_type(pyarrow.uint32(), pyarrow.int64()) == pyarrow.int64()
