"""A field that records spell in another style is null, but not without a note."""

import json

import pyarrow
import pytest

from connectors.decoding.connect import MessageDecoder
from connectors.decoding.json_values import JsonOptions
from connectors.decoding.messages import NoKeyMatches, ValueWarnings, as_structs
from windowed_base.rows.schema import arrow_type, schema_of


def notes_of(ddl, odd_one):
    """Decode a batch that is large enough for Arrow's parser, with one such record."""
    schema = schema_of(f"id int, {ddl}")
    records = [b'{"id": 1}'] * 500 + [json.dumps({"id": 2, **odd_one}).encode()]
    decoder = MessageDecoder(schema, pairs=True, options=JsonOptions())
    as_structs(pyarrow.array(records), decoder, arrow_type(schema))
    return decoder.notes


@pytest.mark.parametrize(
    ("field", "key"), [("customer_name", "customerName"), ("customerID", "customer_id")]
)
def test_the_warning_names_both_spellings(field, key):
    notes = notes_of(f"{field} string", {key: "Ada"})
    with pytest.warns(NoKeyMatches, match=f"field {field} is null in a record .* key {key},"):
        ValueWarnings(None).issue("orders", notes)


def test_nothing_is_noted_if_the_value_is_read():
    assert not notes_of("user_id int", {"user_id": 1, "userId": 1})
    assert not notes_of("user_id int, userId int", {"userId": 1})
