"""Every type at its limits, and readers that return one column of a published folder.

Readers of CSV and JSON are told the column's type, as docs/reference/types.md advises.
"""

import json
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from math import inf, nan

import duckdb
import pandas
import polars
import pyarrow as pa
import pyarrow.csv
import pyarrow.dataset
import pyarrow.json

TIMES = [datetime(2024, 10, 27, 1, 30, 0, 123456, UTC), datetime(1890, 1, 2, 3, 4, 5, 1, UTC)]
FAR = [datetime(1, 1, 2, tzinfo=UTC), datetime(9999, 12, 30, 23, 59, 59, 999999, UTC)]
MONEY = Decimal("999999999999999999.999999999999999999")
INSTANT = pa.timestamp("us", "Europe/Berlin")
LIMITS = {
    "flag": (pa.bool_(), [True, False]),
    "tiny": (pa.int8(), [-128, 127]),
    "big": (pa.int64(), [-(2**63) + 1, 2**63 - 1]),
    "single": (pa.float32(), [0.1, 3.4028234e38, 1e-45]),
    "double": (pa.float64(), [0.1 + 0.2, 1.7976931348623157e308, 2.3e-308, 1.0]),
    "subnormal": (pa.float64(), [5e-324]),
    "nonfinite": (pa.float64(), [nan, inf, -inf]),
    "money": (pa.decimal128(36, 18), [MONEY, Decimal("-1e-18"), Decimal(0)]),
    "text": (
        pa.string(),
        [" 007 ", "\t", 'a "b", c', "c:\\", '\\"', "é😀\u2028", "NULL", "#", '""'],
    ),
    "empty": (pa.string(), ["", "x"]),
    "lines": (pa.string(), ["a\nb", "a\r\nb", "a\rb", "\n"]),
    "bytes": (pa.binary(), [b"\xff\0", b""]),
    "day": (pa.date32(), [date(1969, 12, 31), date.max]),
    "old_day": (pa.date32(), [date.min, date(1500, 3, 1)]),
    "gap_day": (pa.date32(), [date(1582, 10, 10)]),
    "instant": (INSTANT, TIMES[:1]),
    "old_instant": (INSTANT, TIMES[1:]),
    "last_second": (INSTANT, [datetime(1969, 12, 31, 23, 59, 59, 999999, UTC)]),
    "far_instant": (INSTANT, FAR),
    "local": (pa.timestamp("us"), [datetime.fromisoformat("2024-03-31 02:30:00.000001")]),
    "span": (pa.duration("us"), [timedelta(days=-10_000, microseconds=1)]),
    "list": (pa.list_(pa.int64()), [[1, None], []]),
    "struct": (pa.struct({"a": pa.string()}), [{"a": " "}, {"a": None}]),
    "map": (pa.map_(pa.string(), pa.int64()), [[("k", None), ("l", 1)], []]),
    "nulls": (pa.string(), []),
}
ROWS = 10


def table_of(names):
    """Return these columns, filled up with NULLs, behind a row number."""
    columns = {"id": pa.array(range(ROWS))}
    for name in names:
        kind, values = LIMITS[name]
        columns[name] = pa.array(values + [None] * (ROWS - len(values)), kind)
    return pa.table(columns)


def by_pyarrow(files, name, field):
    schema = pa.schema([field])
    if name == "csv":
        name = pyarrow.dataset.CsvFileFormat(
            pyarrow.csv.ParseOptions(newlines_in_values=True),
            convert_options=pyarrow.csv.ConvertOptions(
                column_types=schema,
                null_values=[""],
                strings_can_be_null=True,
                quoted_strings_can_be_null=False,
            ),
        )
    elif name == "json":
        only = pyarrow.json.ParseOptions(schema, unexpected_field_behavior="ignore")
        return pa.concat_tables(pyarrow.json.read_json(f, parse_options=only) for f in files)[0]
    return pyarrow.dataset.dataset(files, format=name).to_table([field.name])[0]


def by_duckdb(files, name, field):
    with duckdb.connect(config={"threads": 1, "autoinstall_known_extensions": False}) as database:
        kinds = {field.name: str(database.from_arrow(pa.schema([field]).empty_table()).types[0])}
        options = {
            "csv": f", header=true, allow_quoted_nulls=false, types={kinds}",
            "json": f", columns={kinds}",
        }.get(name, "")
        return pa.table(database.sql(f'SELECT "{field.name}" FROM read_{name}({files}{options})'))[
            0
        ]


def by_polars(files, name, field):
    if name == "parquet":
        return polars.read_parquet(files, columns=[field.name]).to_arrow()[0]
    kinds = polars.from_arrow(pa.schema([field]).empty_table()).schema
    if name == "json":
        return polars.read_ndjson(files, schema=kinds).to_arrow()[0]
    found = polars.scan_csv(files, schema_overrides=kinds, infer_schema=False)
    return found.select(field.name).collect().to_arrow()[0]


def by_pandas(files, name, field):
    options = {
        "csv": {"dtype": str, "keep_default_na": False, "na_values": [""]},
        "json": {"lines": True, "dtype": False, "precise_float": True, "convert_dates": False},
    }.get(name, {"columns": [field.name]})
    read = getattr(pandas, f"read_{name}")
    parts = [read(file, dtype_backend="pyarrow", **options)[field.name] for file in files]
    column = pa.array(pandas.concat(parts))
    return column.cast(field.type) if name in ("csv", "json") else column


READERS = {"duckdb": by_duckdb, "pyarrow": by_pyarrow, "pandas": by_pandas, "polars": by_polars}


def values_of(column, kind):
    """Return the values as sorted text, in which NaN equals NaN and zones do not matter."""
    if pa.types.is_timestamp(kind) and pa.types.is_timestamp(column.type):
        column = column.cast(pa.timestamp("us"))
    return sorted(json.dumps(value, default=repr) for value in column.to_pylist())
