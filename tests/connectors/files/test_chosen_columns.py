"""The arguments `columns` and `flatten`."""

import json
from decimal import Decimal

import pyarrow
import pytest

from connectors import FileInput
from connectors.files.read_errors import ColumnsMismatch
from tests.connectors.files.copying import Copy
from windowed_base.messages.errors import BadArgument

FORMATS = ["csv", "json", "parquet"]
NESTED = [
    {"id": 1, "item": {"count": 2, "size": {"unit": "cm"}}, "tags": ["a"]},
    {"id": 2, "item": None, "tags": []},
]
FLAT = [
    {"id": 1, "item_count": 2, "item_size_unit": "cm", "tags": ["a"]},
    {"id": 2, "item_count": None, "item_size_unit": None, "tags": []},
]


@pytest.fixture
def copy(tmp_path):
    return Copy(tmp_path)


def saved(file_format, *rows):
    if file_format == "parquet":
        return pyarrow.Table.from_pylist(list(rows))
    if file_format == "json":
        return "".join(json.dumps(row) + "\n" for row in rows)
    return "".join(",".join(map(str, line)) + "\n" for line in [rows[0], *map(dict.values, rows)])


@pytest.mark.parametrize("file_format", FORMATS)
def test_only_the_chosen_columns_are_read_in_their_order(copy, file_format):
    arguments = {"format": file_format, "columns": ["name", "id"]}
    first = copy.run(saved(file_format, {"id": 1, "x": 5, "Name": "a"}), **arguments)
    later = copy.run(saved(file_format, {"id": 2, "y": "b", "name": "c"}), **arguments)
    assert [list(row.items()) for row in first + later] == [
        [("name", "a"), ("id", 1)],
        [("name", "c"), ("id", 2)],
    ]


@pytest.mark.parametrize("file_format", FORMATS)
def test_a_misspelt_column_is_refused_with_the_nearest(copy, file_format):
    content = saved(file_format, {"id": 1, "amount": 5})
    with pytest.raises(ColumnsMismatch, match="'amout', and the nearest is 'amount'") as stop:
        copy.run(content, format=file_format, columns=["amout"])
    assert copy.run_with(stop.value.fixes[0], format=file_format) == [{"amount": 5}]


def test_a_later_file_must_have_the_chosen_columns_even_if_the_target_follows(copy):
    copy.into(follows=True).run("id,amount\n1,5\n", columns=["id", "amount"])
    with pytest.raises(ColumnsMismatch, match="'amount', and its nearest is 'amounts'") as stop:
        copy.run("id,amounts\n2,6\n", columns=["id", "amount"])
    rows = copy.run_with(stop.value.fixes[0], columns=["id", "amount"])
    assert rows == [{"id": 2, "amount": None}]


def test_the_choice_can_change_between_runs(copy):
    copy.run("id,a,b\n1,x,y\n", columns=["id", "a"])
    assert copy.run("id,a,b\n2,x,7\n", columns=["b", "id"]) == [{"b": 7, "id": 2}]


@pytest.mark.parametrize(
    ("schema", "name"), [(None, "_c2"), ("id int, name string, size int", "size")]
)
def test_columns_of_a_file_without_a_header_keep_their_positions(copy, schema, name):
    rows = copy.run("1,a,5\n2,b,6\n", columns=[name], schema=schema, options={"header": False})
    assert rows == [{name: 5}, {name: 6}]


@pytest.mark.parametrize("file_format", ["json", "parquet"])
def test_nested_objects_become_columns(copy, file_format):
    assert copy.run(saved(file_format, *NESTED), format=file_format, flatten=True) == FLAT


@pytest.mark.parametrize("file_format", ["json", "parquet"])
def test_flat_names_can_be_chosen_and_typed(copy, file_format):
    arguments = {"columns": ["item_count"], "types": {"item_count": "string"}, "flatten": True}
    rows = copy.run(saved(file_format, *NESTED), format=file_format, **arguments)
    assert rows == [{"item_count": "2"}, {"item_count": None}]


def test_a_declared_struct_is_flattened_and_a_map_is_not(copy):
    schema = "item struct<price decimal(5,2)>, more map<string, int>"
    content = '{"item": {"price": 9.5}, "more": {"a": 1}}\n'
    rows = copy.run(content, format="json", schema=schema, flatten=True)
    assert rows == [{"item_price": Decimal("9.5"), "more": [("a", 1)]}]


def test_an_object_that_is_null_in_a_later_file_gets_no_column(copy):
    copy.into(follows=True).run(saved("json", NESTED[0]), format="json", flatten=True)
    rows = copy.run(saved("json", NESTED[1] | {"new": 1}), format="json", flatten=True)
    assert rows == [FLAT[1] | {"new": 1}]


@pytest.mark.parametrize("file_format", ["json", "parquet"])
def test_two_values_never_share_a_flat_name(copy, file_format):
    content = saved(file_format, {"a_b": 1, "a": {"b": 2}})
    with pytest.raises(ColumnsMismatch, match="would both become the column 'a_b'"):
        copy.run(content, format=file_format, flatten=True)


@pytest.mark.parametrize(
    "arguments",
    [
        {"columns": []},
        {"columns": ["a", "A"]},
        {"columns": [1]},
        {"columns": ["b"], "schema": "a int"},
        {"columns": ["value"], "format": "lines"},
        {"flatten": "yes"},
        {"flatten": True, "schema": "a_b int, a struct<b int>"},
    ],
)
def test_bad_arguments_are_refused(arguments):
    with pytest.raises(BadArgument, match=next(iter(arguments))):
        FileInput("in", **{"format": "json", **arguments})
