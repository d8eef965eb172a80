"""A bad record carries its kind, column and value, so that nobody parses its message."""

import pickle

import pyarrow
import pytest

from connectors.decoding.connect import MessageDecoder
from connectors.decoding.json_values import JsonOptions
from connectors.decoding.messages import as_structs, remedies_for
from connectors.decoding.reason_arrays import reason_flaws, with_role
from connectors.decoding.reasons import Flaw
from connectors.files.formats import find_format
from windowed_base.rows.schema import arrow_type, schema_of

LONG = "9" * 100


@pytest.mark.parametrize(
    ("name", "template"), [("csv", "id,net: sum\n1,%s\n"), ("json", '{"net: sum": "%s"}\n')]
)
@pytest.mark.parametrize(
    ("value", "kind"),
    [
        (LONG, Flaw.INTEGER_RANGE),
        ("n/a", Flaw.NULL_WORD),
        ("5 €", Flaw.CURRENCY),
        ("has nanoseconds", Flaw.OTHER),
    ],
)
def test_a_bad_record_has_its_facts_whatever_its_words_are(name, template, value, kind):
    data = (template % value).encode()
    reader = find_format(name).replace(schema=pyarrow.schema({"id": "int64", "net: sum": "int64"}))
    decoded = reader.records(lambda size, at: data[at : at + size], 0, len(data))
    [bad] = [bad for part in decoded for bad in part.bad]
    reason = pickle.loads(pickle.dumps(bad.reason))
    assert (reason.kind, reason.column, reason.value) == (kind, "net: sum", value)


def remedies_of_message(ddl, data, **options):
    kind = schema_of(ddl)
    decoder = MessageDecoder(kind, pairs=True, options=JsonOptions(**options))
    _, reasons = as_structs(pyarrow.array([data]), decoder, arrow_type(kind))
    [flaw] = reason_flaws(with_role("value", reasons)).drop_null().to_pylist()
    return [text for text, _ in remedies_for(flaw)]


@pytest.mark.parametrize(
    ("kind", "value", "options", "advice"),
    [
        ("timestamp", b"1", {}, "Set epoch_unit="),
        ("timestamp_ntz", b"1e18", {"epoch_unit": "s"}, "check epoch_unit="),
        ("timestamp", b'"2026-01-01T00:00:00"', {}, "Set time_zone="),
        ("timestamp", b'"2026-01-01T00:00:00.123456789Z"', {}, "truncate_nanos"),
        ("timestamp", b'"2026-03-29T02:30:00"', {"time_zone": "Europe/Berlin"}, "as timestamp_ntz"),
        ("timestamp", b'"soon"', {}, "as string"),
        ("date", b'"soon"', {}, "as string"),
        ("date", b"1", {}, "as bigint"),
        ("array<int>", b'["x"]', {}, "as string"),
        ("double", b"9007199254740993", {"keeps_digits": True}, "to round it"),
        ("int", b"1", {"unwrap": ("after",)}, "remove unwrap="),
    ],
)
def test_a_bad_message_gets_the_remedy_for_its_flaw(kind, value, options, advice):
    [remedy] = remedies_of_message(f"a {kind}", b'{"a": %s}' % value, **options)
    assert advice in remedy


def test_the_name_of_a_field_chooses_no_remedy():
    assert remedies_of_message("`schema registry` int", b'{"schema registry": true}') == []
