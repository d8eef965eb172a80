"""A bad record carries its kind, column and value, so that nobody parses its message."""

import pickle

import pyarrow
import pytest

from connectors.decoding.reasons import Flaw
from connectors.files.formats import find_format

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
