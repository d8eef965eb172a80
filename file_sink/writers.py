"""Writes rows to files with Spark, or with pyarrow if there is no session."""

from __future__ import annotations

import base64
import json
import math
import re
from collections.abc import Callable, Mapping, Sequence
from datetime import date, datetime, time
from decimal import Decimal
from typing import TYPE_CHECKING, Any, BinaryIO
from urllib.parse import urlsplit

from file_sink import layout
from file_sink.errors import FolderUnsuitable, FormatUnavailable, FrameUnsuitable
from file_sink.layout import file_name, join_path, parent_of
from windowlog.errors import KitError, StorageFailed

if TYPE_CHECKING:
    import pyarrow
    from pyspark.sql import Column, DataFrame

    from file_sink.settings import Settings
    from file_sink.tree import Tree


# ----------------------------------------------------------------------------
# JSON lines, as Spark writes them


class Pairs(list[tuple[Any, Any]]):
    """Marks a map's items. pyarrow returns a plain list, which would become a JSON array."""


def rows_of(part: pyarrow.RecordBatch) -> list[dict[str, Any]]:
    """Convert a batch to rows for `to_json`."""
    rows: list[dict[str, Any]] = part.to_pylist()
    for field in part.schema:
        if _has_maps(field.type):
            for row in rows:
                row[field.name] = _with_pairs(row[field.name], field.type)
    return rows


def _has_maps(kind: pyarrow.DataType) -> bool:
    import pyarrow.types as arrow

    inner = (kind.field(at).type for at in range(kind.num_fields))
    return arrow.is_map(kind) or (arrow.is_nested(kind) and any(map(_has_maps, inner)))


def _with_pairs(value: Any, kind: pyarrow.DataType) -> Any:
    import pyarrow.types as arrow

    if value is None or not _has_maps(kind):
        return value
    if arrow.is_map(kind):
        return Pairs((key, _with_pairs(item, kind.item_type)) for key, item in value)
    if arrow.is_struct(kind):
        return {name: _with_pairs(value[name], kind.field(name).type) for name in value}
    return [_with_pairs(item, kind.value_type) for item in value]


def to_json(value: Any) -> str:
    """Encode a value: bytes as base64, times in ISO 8601, exact decimals, no null struct fields."""
    if isinstance(value, Mapping):
        fields = (f"{json.dumps(k)}:{to_json(v)}" for k, v in value.items() if v is not None)
        return "{" + ",".join(fields) + "}"
    if isinstance(value, Pairs):
        # JSON keys must be strings. Unlike a struct, a map keeps its null values.
        pairs = (
            f"{json.dumps(_json_key(key), ensure_ascii=False)}:{to_json(item)}"
            for key, item in value
        )
        return "{" + ",".join(pairs) + "}"
    if isinstance(value, list | tuple):
        return "[" + ",".join(map(to_json, value)) + "]"
    if isinstance(value, float) and not math.isfinite(value):
        # JSON has no such numbers. Spark writes and reads these strings instead.
        words = {math.inf: "Infinity", -math.inf: "-Infinity"}
        return json.dumps(words.get(value, "NaN"))
    if isinstance(value, bytes):
        return json.dumps(base64.b64encode(value).decode("ascii"))
    if isinstance(value, Decimal):
        return format(value, "f")
    if isinstance(value, datetime | date | time):
        return json.dumps(value.isoformat())
    return json.dumps(value, ensure_ascii=False)


def _json_key(key: Any) -> str:
    return key if isinstance(key, str) else to_json(key).strip('"')


# ----------------------------------------------------------------------------
# Blank lines in single-column CSV files


class BlankCsvRows(ValueError):
    """Rows would become blank CSV lines, which Spark drops and readers skip."""


def refuse_blank_rows(count: int, column: str) -> None:
    """Raise BlankCsvRows if `count` rows have no value in the files' only column."""
    if count:
        raise BlankCsvRows(
            f"{count} rows have no value in {column}, the only column of the files, and would"
            " be lost as blank csv lines; fill in a value, use another format or, with Spark,"
            f" pass options={{'nullValue': 'NULL'}}"
        )


def only_column(settings: Settings, names: Sequence[str]) -> str | None:
    """Return the column of a single-column CSV file, and None for any other file."""
    inner = [name for name in names if name not in settings.partition_by]
    return inner[0] if settings.format == "csv" and len(inner) == 1 else None


# ----------------------------------------------------------------------------
# Writing with pyarrow

# For formats that compress the whole file: pyarrow's codec name and the file extension.
_WHOLE = {"none": (None, ""), "gzip": ("gzip", ".gz"), "bzip2": ("bz2", ".bz2")}
_INNER = {
    "parquet": ("none", "snappy", "gzip", "zstd", "lz4", "brotli"),
    "orc": ("none", "snappy", "zlib", "zstd", "lz4"),
}
_DEFAULT = {"parquet": "snappy", "orc": "zstd"}
_CSV_OPTIONS = ("header", "sep")
# How many lines are encoded at a time.
_ROWS_AT_ONCE = 10_000


def write_table(
    table: pyarrow.Table, folder: str, window_id: int, settings: Settings, tree: Tree, sink: str
) -> None:
    """Write a table into an existing folder. Raises FormatUnavailable or BlankCsvRows."""
    only = only_column(settings, table.column_names)
    refuse_blank_rows(table.column(only).null_count if only is not None else 0, only or "")
    codec, ending = _codec(settings, sink)
    write_one = _writer(settings, codec, sink)
    if settings.sort_by:
        table = table.sort_by([(column, "ascending") for column in settings.sort_by])
    limit = settings.max_records_per_file or table.num_rows or 1
    for below, rows in layout.split_by_partition(table, settings.partition_by):
        for number, start in enumerate(range(0, rows.num_rows, limit)):
            name = file_name(window_id, 0, number, ending)
            path = join_path(folder, below, name)
            if below and not number:
                tree.make(parent_of(path), durable=False)
            with tree.create(path) as stream:
                write_one(rows.slice(start, limit), stream)


def check_writable(settings: Settings, sink: str) -> None:
    """Raise FormatUnavailable if these settings need Spark."""
    codec, _ = _codec(settings, sink)
    _writer(settings, codec, sink)


def _codec(settings: Settings, sink: str) -> tuple[str | None, str]:
    """Return pyarrow's codec name and the file extension."""
    name, given = settings.format, settings.compression
    if name in _INNER:
        codec = "none" if given in ("none", "uncompressed") else given or _DEFAULT[name]
        if codec not in _INNER[name]:
            raise _unavailable(settings, sink, f"pyarrow has no compression {given!r} for it")
        return codec, f".{name}" if codec == "none" else f".{codec}.{name}"
    if (given or "none") not in _WHOLE:
        raise _unavailable(settings, sink, f"pyarrow has no compression {given!r} for it")
    whole, ending = _WHOLE[given or "none"]
    return whole, f".{'txt' if name == 'text' else name}{ending}"


def _writer(
    settings: Settings, codec: str | None, sink: str
) -> Callable[[pyarrow.Table, BinaryIO], None]:
    known = _CSV_OPTIONS if settings.format == "csv" else ()
    unknown = sorted(set(settings.options) - set(known))
    if unknown:
        raise _unavailable(settings, sink, f"only Spark supports the options {', '.join(unknown)}")
    if settings.format == "avro":
        raise _unavailable(settings, sink, "only Spark can write this format")
    if settings.format == "parquet":
        return lambda rows, stream: _parquet(rows, stream, codec)
    if settings.format == "orc":
        return lambda rows, stream: _orc(rows, stream, codec)
    return lambda rows, stream: _text(rows, stream, codec, settings)


def _unavailable(settings: Settings, sink: str, reason: str) -> FormatUnavailable:
    remedy = "Run the pipeline with a Spark session, or change format=, compression= or options=."
    reason = f"the frame is a pyarrow.Table, and {reason}"
    return FormatUnavailable(sink=sink, format=settings.format, reason=reason, remedy=remedy)


def _parquet(rows: pyarrow.Table, stream: BinaryIO, codec: str | None) -> None:
    import pyarrow.parquet

    pyarrow.parquet.write_table(rows, stream, compression=codec)


def _orc(rows: pyarrow.Table, stream: BinaryIO, codec: str | None) -> None:
    import pyarrow.orc

    compression = "uncompressed" if codec == "none" else codec
    pyarrow.orc.write_table(rows, stream, compression=compression)


def _text(rows: pyarrow.Table, stream: BinaryIO, codec: str | None, settings: Settings) -> None:
    import pyarrow

    if codec is None:
        _lines(rows, stream, settings)
        return
    with pyarrow.CompressedOutputStream(stream, codec) as compressed:
        _lines(rows, compressed, settings)


def _lines(rows: pyarrow.Table, stream: Any, settings: Settings) -> None:
    if settings.format == "csv":
        import pyarrow.csv

        options = pyarrow.csv.WriteOptions(
            include_header=settings.is_enabled("header"),
            delimiter=settings.options.get("sep", ","),
        )
        pyarrow.csv.write_csv(rows, stream, options)
        return
    as_line = to_json if settings.format == "json" else _text_line
    for some in rows.to_batches(_ROWS_AT_ONCE):
        stream.write("".join(f"{as_line(row)}\n" for row in rows_of(some)).encode())


def _text_line(row: dict[str, Any]) -> str:
    (value,) = row.values()
    return value or ""


# ----------------------------------------------------------------------------
# Translating Spark's errors

_PORT = (
    "The path needs the port of fs.defaultFS (usually 8020), not the web port that storage= uses"
    " (usually 9870)."
)
# Hadoop 3.4 says this when it reads an HTTP response as an RPC length.
_NO_RPC = "RPC response has a length of"

# The longest file name on Linux file systems, and by default on HDFS.
_NAME_BYTES_MAX = 255
# What follows the offending name in Hadoop's messages.
_BEHIND = re.compile(r" \(exists=| in directory ")
_SHOWN = 40


def unreached_error(error: Exception, folder: str, sink: str) -> KitError | None:
    """Explain why Spark cannot reach HDFS, or return None if the error is about something else.

    The driver uses WebHDFS, so it does not notice a wrong host or port in the path.
    """
    place = urlsplit(folder)
    if place.scheme != "hdfs":
        return None
    where, text = f"hdfs://{place.netloc}", str(error)
    refused = f":{place.port} failed on connection exception: java.net.ConnectException"
    if refused in text:
        remedy = f"Check that the name node is running. {_PORT} The next run replays the window."
        return StorageFailed(where=where, reason="Spark's connection was refused", remedy=remedy)
    if _NO_RPC in text:
        reason = f"Spark did not find a name node's RPC port at {where}"
        return FolderUnsuitable(path=folder, sink=sink, reason=reason, remedy=_PORT)
    if f"UnknownHostException: {place.hostname}" in text:
        remedy = (
            "Use the host name from fs.defaultFS. For a name service, give Spark the Hadoop"
            " configuration (HADOOP_CONF_DIR)."
        )
        reason = f"Spark cannot resolve the host name {place.hostname}"
        return FolderUnsuitable(path=folder, sink=sink, reason=reason, remedy=remedy)
    return None


def name_too_long_error(
    error: Exception, folder: str, partition_by: Sequence[str], sink: str
) -> FrameUnsuitable | None:
    """Explain a partition value that is too long for a folder name, or return None."""
    text = str(error).replace(" of ", "/")  # HDFS reports "limit of NAME=VALUE", not a path
    for column in partition_by:
        for found in re.findall(rf"/{re.escape(column)}=([^/\n]*)", text):
            value = _BEHIND.split(found)[0]
            size = len(f"{column}={value}".encode())
            if size > _NAME_BYTES_MAX:
                explanation = (
                    f"a value of the partition column {column} needs a folder name of {size}"
                    f" bytes, but the limit is {_NAME_BYTES_MAX}: {value[:_SHOWN]}…"
                )
                return FrameUnsuitable(sink=sink, path=folder, findings=explanation)
    return None


# ----------------------------------------------------------------------------
# Writing with Spark, through the DataFrame API only so that Spark Connect works too

# Hadoop writes a .crc file next to each local file. They would never be published, so this write
# alone uses a file system class that leaves them out.
_LOCAL = {
    "fs.file.impl": "org.apache.hadoop.fs.RawLocalFileSystem",
    "fs.file.impl.disable.cache": "true",
}


def write_frame(
    frame: DataFrame, folder: str, settings: Settings, input_bytes: int | None, sink: str
) -> int:
    """Write a DataFrame into the new Spark path `folder`, and return Spark's own row count.

    `input_bytes` is the size of the window's plans, or None if it is unknown.
    """
    from pyspark.sql import Observation
    from pyspark.sql import functions as F  # noqa: N812 (as all of Spark's users call it)

    if settings.target_file_bytes and input_bytes is not None:
        frame = frame.coalesce(max(1, -(-input_bytes // settings.target_file_bytes)))
    if settings.sort_by:
        # Sort by the partition columns first, or Spark's writer sorts again and loses our order.
        columns = [*settings.partition_by, *settings.sort_by]
        frame = frame.sortWithinPartitions(*(F.col(_quoted(column)) for column in columns))
    observation = Observation()
    sums = [F.count(F.lit(1)).alias("rows")]
    only = only_column(settings, frame.columns)
    if only is not None:
        sums.append(F.count_if(_left_out(only, settings)).alias("left_out"))
    counted = frame.observe(observation, *sums)
    plain = _LOCAL if folder.startswith("file:") else {}
    writer = counted.write.format(settings.format).options(**{**plain, **settings.options})
    if settings.compression:
        writer = writer.option("compression", settings.compression)
    if settings.max_records_per_file:
        writer = writer.option("maxRecordsPerFile", settings.max_records_per_file)
    if settings.partition_by:
        writer = writer.partitionBy(*settings.partition_by)
    try:
        writer.mode("error").save(folder)
    except Exception as error:
        _explain(error, folder, settings, sink)
        raise
    if only is not None:
        refuse_blank_rows(int(observation.get["left_out"]), only)
    return int(observation.get["rows"])


def _explain(error: Exception, folder: str, settings: Settings, sink: str) -> None:
    """Raise the kit's own error for this failure, if there is one."""
    if _lacks_format(error, settings):
        raise _missing_format(settings, sink) from error
    explanation = unreached_error(error, folder, sink) or name_too_long_error(
        error, folder, settings.partition_by, sink
    )
    if explanation is not None:
        raise explanation from error


def _left_out(only: str, settings: Settings) -> Column:
    """Return the condition under which Spark silently drops a row of a single-column CSV."""
    from pyspark.sql import functions as F  # noqa: N812 (as all of Spark's users call it)

    column, left_out = F.col(_quoted(only)), F.lit(False)
    if settings.is_enabled("quoteall"):
        return left_out
    if not (settings.option("nullvalue") or "").strip():
        left_out = column.isNull()
    empty = settings.option("emptyvalue")
    if empty is not None and not empty.strip():
        left_out = left_out | (F.trim(column.cast("string")) == "")
    return left_out


def _quoted(column: str) -> str:
    return f"`{column.replace('`', '``')}`"


def _lacks_format(error: Exception, settings: Settings) -> bool:
    from pyspark.errors import AnalysisException

    if not isinstance(error, AnalysisException):
        return False
    text = str(error).lower()
    return settings.format == "avro" and "avro" in text and "data source" in text


def _missing_format(settings: Settings, sink: str) -> FormatUnavailable:
    package = "org.apache.spark:spark-avro_2.13"
    return FormatUnavailable(
        sink=sink,
        format=settings.format,
        reason="the spark-avro package is not on Spark's class path",
        remedy=f"Start the session with spark.jars.packages={package}:VERSION, where VERSION"
        " is your Spark version.",
    )
