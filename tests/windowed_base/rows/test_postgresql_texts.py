"""PostgreSQL's texts become the values that the server means, and are printed back as such."""

import pyarrow
import pytest
from hypothesis import given
from hypothesis import strategies as some

from tests import servers
from windowed_base.model.special_kinds import Special
from windowed_base.rows.postgresql_texts import decoded, is_special
from windowed_base.rows.special import marked, printed, units
from windowed_base.rows.unfit import is_mixed, joined, unmixed

DAY_US = 86_400 * 10**6
# PostgreSQL's first and last day, and the last that 64 bits of microseconds reach.
FIRST_DAY, LAST_DAY, LAST_TIMESTAMP_DAY = -2_440_588, 2_145_042_905, 106_751_990
INSTANT = pyarrow.timestamp("us", "UTC")
TEXTS = some.none() | some.text(alphabet=' ,{}"\\\n\vNULnul[é', max_size=5) | some.just("NULL")


@pytest.fixture(scope="module")
def server(postgresql):
    with servers.connect(postgresql.url) as connection:
        connection.execute("SET TimeZone = 'UTC'")
        yield lambda select, *values: [row[0] for row in connection.execute(select, values)]


def days(last):
    return some.integers(FIRST_DAY, last) | some.integers(-720_000, -718_000)


@given(some.lists(days(LAST_DAY) | some.none()))
def test_every_date_is_read_and_printed_as_the_server_does(server, numbers):
    texts = server("SELECT (DATE '1970-01-01' + unnest(%s::int[]))::text", numbers)
    dates = decoded([*texts, "infinity", "-infinity"], pyarrow.date32())
    assert units(dates).to_pylist() == [*numbers, 2**31 - 1, -(2**31) + 1]
    assert printed(dates).to_pylist() == [*texts, "infinity", "-infinity"]


@given(days(LAST_TIMESTAMP_DAY), some.integers(0, DAY_US - 1))
def test_every_instant_is_read_and_printed_as_the_server_does(server, day, us):
    instant = "(DATE '1970-01-01' + %s::int)::timestamptz + %s::interval"
    texts = server(f"SELECT ({instant})::text", day, f"{us} microseconds")
    instants = decoded(texts, INSTANT)
    assert units(instants).to_pylist() == [day * DAY_US + us]
    assert server("SELECT %s::timestamptz::text", printed(instants)[0].as_py()) == texts


@given(some.lists(some.none() | some.lists(TEXTS, max_size=3), max_size=4))
def test_arrays_are_read_and_printed_as_the_server_does(server, lists):
    texts = [server("SELECT %s::text[]::text", each)[0] for each in lists]
    values = decoded(texts, pyarrow.list_(pyarrow.string()))
    assert values.to_pylist() == lists
    assert printed(values).to_pylist() == texts


@given(some.lists(some.none() | some.binary(max_size=3)), some.integers(0, 2))
def test_bytes_are_read_from_any_slice(values, start):
    texts = pyarrow.array([None if v is None else rf"\x{v.hex()}" for v in values], "string")
    found = decoded(texts[start:], pyarrow.binary())
    found.validate(full=True)
    assert found.to_pylist() == values[start:]


@pytest.mark.parametrize(
    ("kind", "good", "bad"),
    [
        (pyarrow.decimal128(5, 2), "1.50", b"NaN"),
        (pyarrow.list_(pyarrow.decimal128(5, 2)), "{1.50}", b"{1.50,NaN}"),
        (pyarrow.list_(pyarrow.int32()), "{1}", b"{{1},{2}}"),
        (pyarrow.list_(pyarrow.int32()), "{}", b"[0:0]={1}"),
        (INSTANT, "infinity", b"294247-01-10 04:00:54.775807+00"),
        (pyarrow.string(), "é", b"\xe9"),
    ],
)
def test_a_value_that_does_not_fit_keeps_its_text(kind, good, bad):
    pieces = [decoded(each, kind) for each in ([good], [None, bad, good, bad])]
    assert [is_mixed(each.type) for each in pieces] == [False, True]
    column = joined([pyarrow.table({"c": each}) for each in pieces])["c"].combine_chunks()
    values, texts = unmixed(column)
    assert printed(values).to_pylist() == [good, None, None, good, None]
    assert texts.to_pylist() == [None, None, bad, None, bad]
    assert column.null_count == 1


def test_a_list_is_special_if_an_item_is():
    field = pyarrow.field("c", pyarrow.list_(pyarrow.date32()))
    texts = ["{infinity}", "{}", None, "{2026-01-01,-infinity}", "{NULL}", "{10000-01-01}"]
    marks = marked(field, decoded(texts, field.type)[1:], Special.INFINITE_TIME)
    assert marks.to_pylist() == [False, False, True, False, False]


def test_a_text_shows_whether_a_key_may_have_been_set_aside():
    assert all(map(is_special, ["-infinity", "NaN", "0044-03-15 BC", "10000-01-01", b"\xe9"]))
    assert not any(map(is_special, ["2026-01-01", "1234567", "é".encode()]))
