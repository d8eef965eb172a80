"""Values arrive unchanged or are refused. The expected texts are PostgreSQL's own output."""

import random
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal

import pyarrow as pa
import pytest

from jdbc_sink import accumulate, replace_window
from jdbc_sink.errors import BadValue, TargetUnsuitable

NAN, INF = float("nan"), float("inf")
NOON = datetime(2024, 3, 31, 12, 0, 0, 1, UTC)
ODD = ["\\N", "a\tb\r\n", "\\.", "", "é😀", "%s :x '\"", "NULL"]
SCALARS = [
    (pa.bool_(), "boolean", {True: "true", False: "false"}),
    (pa.int8(), "smallint", {-128: "-128"}),
    (pa.uint8(), "smallint", {255: "255"}),
    (pa.int16(), "smallint", {-32768: "-32768"}),
    (pa.uint16(), "integer", {65535: "65535"}),
    (pa.int32(), "integer", {-(2**31): "-2147483648"}),
    (pa.uint32(), "bigint", {2**32 - 1: "4294967295"}),
    (pa.int64(), "bigint", {-(2**63): "-9223372036854775808"}),
    (pa.uint64(), "numeric", {2**64 - 1: "18446744073709551615"}),
    (pa.float32(), "real", {0.1: "0.1", -INF: "-Infinity"}),
    (pa.float64(), "double precision", {NAN: "NaN", -0.0: "-0", 5e-324: "5e-324"}),
    (pa.float64(), "double precision", {0.1 + 0.2: "0.30000000000000004", INF: "Infinity"}),
    (pa.decimal128(5, -2), "numeric", {Decimal(1200): "1200"}),
    (pa.decimal128(38, 9), "numeric", {Decimal("-1e-9"): "-0.000000001", 0: "0.000000000"}),
    (pa.string(), "text", {text: text for text in ODD}),
    (pa.large_string(), "text", {"é": "é"}),
    (pa.string_view(), "text", {"é" * 20: "é" * 20}),
    (pa.dictionary(pa.int32(), pa.string()), "text", {"a": "a", "b": "b"}),
    (pa.binary(), "bytea", {b"\0\xff": "\\x00ff", b"": "\\x"}),
    (pa.binary(2), "bytea", {b"ab": "\\x6162"}),
    (pa.date32(), "date", {-2440588: "4714-11-24 BC", 2145042905: "5874897-12-31"}),
    (pa.date32(), "date", {date(1582, 10, 10): "1582-10-10", date(1, 2, 3): "0001-02-03"}),
    (pa.date32(), "date", {-719163: "0001-12-31 BC"}),
    (pa.time32("s"), "time without time zone", {time(1, 2, 3): "01:02:03"}),
    (pa.time64("ns"), "time without time zone", {time.max: "23:59:59.999999"}),
    (pa.timestamp("s"), "timestamp without time zone", {-210866803200: "4714-11-24 00:00:00 BC"}),
    (pa.timestamp("ms", "UTC"), "timestamp with time zone", {-1: "1969-12-31 23:59:59.999+00"}),
    (
        pa.timestamp("us", "Asia/Tokyo"),
        "timestamp with time zone",
        {NOON: "2024-03-31 12:00:00.000001+00", 2**63 - 2: "294247-01-10 04:00:54.775806+00"},
    ),
    (pa.duration("us"), "interval", {timedelta(-2, 0, 1): "-47:59:59.999999"}),
    (pa.duration("s"), "interval", {61: "00:01:01"}),
]


def test_sliced_scalars_and_lists_arrive_whatever_the_session_settings(shop, driver):
    columns, size = {}, len(ODD) + 1
    for number, (kind, _, texts) in enumerate(SCALARS):
        columns[f"v{number}"] = pa.array([None, *texts, *[None] * size], kind).slice(1, size)
        lists = [[*texts], [], [*texts, None], *[None] * size]
        columns[f"l{number}"] = pa.array(lists, pa.list_(kind)).slice(1, size)
    shop.open(shop.engine(driver, options="-c TimeZone=America/St_Johns")).write(**columns)
    for number, (_, name, texts) in enumerate(SCALARS):
        assert shop.texts(f"v{number}") == [*texts.values(), *[None] * size][:size]
        assert shop.texts(f"unnest(l{number})") == [*texts.values(), None]
        assert shop.texts(f"l{number} = '{{}}'")[:3] == ["true", "false", None]
        assert shop.texts(f"pg_typeof(v{number})")[0] == name


def test_scalars_of_small_windows_arrive_whatever_the_session_settings(shop):
    engine = shop.engine(options="-c TimeZone=America/St_Johns -c DateStyle=German")
    shop.open(engine, mode=replace_window(), evolve="add_columns")
    for number, (kind, _, texts) in enumerate(SCALARS, 1):
        shop.write(**{f"v{number}": pa.array([None, *texts, None], kind)[1:]})
        assert shop.texts(f"v{number}", f"t WHERE window_id = {number}") == [*texts.values(), None]


def test_only_large_windows_need_a_temporary_table(shop, driver):
    shop.ask("CREATE TABLE t (v bigint, window_id bigint, used oid DEFAULT pg_my_temp_schema())")
    shop.open(shop.engine(driver), mode=replace_window()).write(v=range(100)).write(v=range(3000))
    counts = shop.ask("SELECT used <> 0, count(DISTINCT v) FROM t GROUP BY 1 ORDER BY 1")
    assert counts == [(False, 100), (True, 3000)]


def test_decimals_of_every_scale_and_length(shop):
    dice = random.Random(1)
    numbers = [0, *(10**n for n in range(38)), *(1 - 10**n for n in range(1, 39))]
    numbers += [dice.randrange(-(10**n), 10**n) for n in range(1, 39) for _ in range(3)]
    values = [[Decimal(f"{number}e-{scale}") for number in numbers] for scale in range(39)]
    columns = {f"v{s}": pa.array(each, pa.decimal128(38, s)) for s, each in enumerate(values)}
    shop.open().write(**columns)
    assert shop.ask("TABLE t ORDER BY 1") == sorted(zip(*values, strict=True))


def test_structs_maps_and_ragged_lists_are_jsonb(shop):
    record = {"n": 2**63 - 1, "at": NOON, "price": Decimal("1.50"), "raw": b"\xff", "t": time(1)}
    shop.open().write(
        record=pa.array([{}, record, None])[1:],
        named=pa.array([[("x", 0)], [('é"', 0.1)], []], pa.map_(pa.string(), pa.float64()))[1:],
        numbered=pa.array([[(1, "\\u0000")], None], pa.map_(pa.int32(), pa.string())),
        ragged=[[[1], [], None, [2, None]], []],
    )
    record |= {"at": "2024-03-31 12:00:00.000001+00:00", "price": 1.5, "raw": "FF"}
    record |= {"t": "01:00:00.000000"}
    assert shop.ask("SELECT *, record IS NULL FROM t") == [
        (record, {'é"': 0.1}, [[1, "\\u0000"]], [[1], [], None, [2, None]], False),
        (None, {}, None, [], True),
    ]


def test_rows_beyond_the_socket_buffer_arrive_once(shop, driver):
    numbers = pa.chunked_array([range(20_000), [], range(20_000, 30_000)], pa.int64())
    shop.open(shop.engine(driver)).write(v=numbers, padding=["x" * 500] * 30_000)
    assert sorted(map(int, shop.texts())) == [*range(30_000)]


@pytest.mark.parametrize(
    ("values", "message"),
    [
        (pa.array(["skipped\0", "a", "b\0"])[1:], r"'b\\x00'.*NUL"),
        ([["\0"]], "NUL"),
        ([{"a": "\0"}], "NUL"),
        (pa.array([b"\xff"]).view(pa.string()), "not UTF-8"),
        (pa.array([-2440589], pa.date32()), "4714 BC"),
        (pa.array([2145042906], pa.date32()), "5874897"),
        # Its binary form would be read as -infinity.
        (pa.array([-(2**63) + 946684800 * 10**6], pa.timestamp("us")), "4714 BC"),
        (pa.array([2**62], pa.duration("s")), "64 bits"),
        (pa.array([1], pa.time64("ns")), "only microseconds"),
        ([{"a": NAN}], "nan.*JSON has no such value"),
        ([{"a": -0.0}], "would store 0.0"),
        (pa.array([{"a": 2**30}], pa.struct({"a": pa.date32()})), "0 to 9999"),
        (pa.array([[("a", 1), ("a", 2)]], pa.map_(pa.string(), pa.int8())), "'a' twice"),
    ],
)
def test_a_value_that_no_column_stores_is_refused(shop, values, message):
    with pytest.raises(BadValue, match=f"column v holds .*{message}"):
        shop.open().write(v=values)


def test_unsupported_types_are_named(shop):
    with pytest.raises(TargetUnsuitable, match=r"column a is month_day.*column b is list"):
        shop.open().write(
            a=pa.nulls(1, pa.month_day_nano_interval()),
            b=pa.nulls(1, pa.list_(pa.decimal256(50, 0))),
        )


def test_columns_without_a_type_get_that_of_their_first_value(shop):
    shop.open().write(a=[None], b=[[None]], c=[[]])
    shop.write(a=[date.min], b=[[1]], c=[[{"x": 1}]]).write(a=[None], b=[[]], c=[[None]])
    expected = [(None, [None], []), (date.min, [1], [{"x": 1}]), (None, [], [None])]
    assert shop.ask("TABLE t") == expected


def test_accumulate_takes_types_that_lack_min_and_max(shop):
    mode = accumulate(["k"], add=["f"], min=["flag"], max=["raw"], last=["j", "l"], order_by="n")
    shop.open(mode=mode).write(
        k=[1, 1, 1],
        n=[1, 3, 2],
        f=pa.array([2**24, 1, None], pa.float32()),
        flag=[True, None, False],
        raw=[b"a", None, b"\xff"],
        j=[{"a": 9}, {"a": 1}, None],
        l=[[9], [1, 2], []],
    )
    assert shop.ask("TABLE t") == [(1, 3, 2**24 + 1, False, b"\xff", {"a": 1}, [1, 2])]
