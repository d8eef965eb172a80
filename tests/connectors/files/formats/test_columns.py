"""Matching columns by name, and writing them as DDL."""

import pyarrow
import pytest
from hypothesis import given, settings, strategies

from connectors.files.formats._columns import match_columns
from connectors.files.formats._typed import WrongColumns
from windowed_base.rows.schema import arrow_schema, to_ddl

SCHEMA = arrow_schema("order_id int not null, `café` string")


@pytest.mark.parametrize(
    ("names", "evolve", "positions"),
    [
        (["CAFE\u0301\u00a0", " Order\nID"], "fail", [1, 0]),
        (["x", "x", "order_id", "café"], "ignore_extra", [2, 3]),
        (["order_id"], "allow_missing", [0, None]),
        (["x", "order_id"], "any", [1, None]),
    ],
)
def test_columns_are_found_by_name(names, evolve, positions):
    assert match_columns(names, SCHEMA, evolve) == positions


@pytest.mark.parametrize(
    ("names", "evolve", "message"),
    [
        (["order_id", "café", "x"], "fail", "has the column 'x'.*'ignore_extra'.*'add_columns'"),
        (["order_id", "café", "x"], "add_columns", "has the column 'x'"),
        (["order_id"], "fail", "lacks the column 'café'.*'allow_missing'"),
        (["order_id"], "ignore_extra", "lacks the column 'café'.*'any'"),
        (["café"], "any", "'order_id', which the schema declares NOT NULL"),
        (["order_id", "Order ID"], "any", "'order_id', 'Order ID' have the same name"),
        (list("abcdefghijklmn"), "any", "'l' and 2 more, but the schema has"),
    ],
)
def test_a_difference_is_refused_by_name(names, evolve, message):
    with pytest.raises(WrongColumns, match=message):
        match_columns(names, SCHEMA, evolve)


def test_ddl_keeps_every_type():
    ddl = (
        "a tinyint not null, b smallint, c int, d bigint, e float, f double, g decimal(9,2),"
        " h json, i map<int, array<struct<j binary, k date, l timestamp, m timestamp_ntz>>>"
    )
    assert to_ddl(arrow_schema(ddl)) == ddl


@settings(derandomize=True, deadline=None, database=None)
@given(strategies.text("a1é`'\"\\ ,:<>\n", min_size=1))
def test_ddl_keeps_every_name(name):
    assert arrow_schema(to_ddl([pyarrow.field(name, "int32")])).names == [name]
