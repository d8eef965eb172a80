"""Rows into files: by Spark, or by pyarrow where there is no session."""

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
# Rows as JSON, one object a line, as Spark writes them. Pure functions.


class Pairs(list[tuple[Any, Any]]):
    """A map's keys and values: pyarrow gives a list, which would be written as one."""


def rows_of(part: pyarrow.RecordBatch) -> list[dict[str, Any]]:
    """Rows for `to_json`."""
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
    """A value as JSON: bytes as base64, moments in ISO 8601, decimals with all their digits, a
    struct's fields without a value left out."""
    if isinstance(value, Mapping):
        fields = (f"{json.dumps(k)}:{to_json(v)}" for k, v in value.items() if v is not None)
        return "{" + ",".join(fields) + "}"
    if isinstance(value, Pairs):
        # A key is a word in JSON, and what it has is there though it be null.
        pairs = (
            f"{json.dumps(_word(key), ensure_ascii=False)}:{to_json(item)}" for key, item in value
        )
        return "{" + ",".join(pairs) + "}"
    if isinstance(value, list | tuple):
        return "[" + ",".join(map(to_json, value)) + "]"
    if isinstance(value, float) and not math.isfinite(value):
        # JSON has no such numbers; Spark writes these words, and reads them.
        words = {math.inf: "Infinity", -math.inf: "-Infinity"}
        return json.dumps(words.get(value, "NaN"))
    if isinstance(value, bytes):
        return json.dumps(base64.b64encode(value).decode("ascii"))
    if isinstance(value, Decimal):
        return format(value, "f")
    if isinstance(value, datetime | date | time):
        return json.dumps(value.isoformat())
    return json.dumps(value, ensure_ascii=False)


def _word(key: Any) -> str:
    return key if isinstance(key, str) else to_json(key).strip('"')


# ----------------------------------------------------------------------------
# Rows for which csv has no line: those of one column in which there is nothing.


class NoLine(ValueError):
    """Rows for which csv has no line: a reader would have fewer of them. Its text says why."""


def refuse_no_line(count: int, column: str) -> None:
    """NoLine, unless `count` is 0: rows whose only column in the files is this one, empty."""
    if count:
        raise NoLine(
            f"{count} rows have no value in {column}, the only column of the files, and would"
            " be lost as blank csv lines; fill in a value, use another format or, with Spark,"
            f" pass options={{'nullValue': 'NULL'}}"
        )


def only_column(settings: Settings, names: Sequence[str]) -> str | None:
    """The only column that csv files have; None for more, and for other formats."""
    inner = [name for name in names if name not in settings.partition_by]
    return inner[0] if settings.format == "csv" and len(inner) == 1 else None


# ----------------------------------------------------------------------------
# Rows of a pyarrow.Table into files, without Spark: what `pipeline.run(None)` writes.

# Formats that compress as a whole: pyarrow's name of the codec, and how such files end.
_WHOLE = {"none": (None, ""), "gzip": ("gzip", ".gz"), "bzip2": ("bz2", ".bz2")}
_INNER = {
    "parquet": ("none", "snappy", "gzip", "zstd", "lz4", "brotli"),
    "orc": ("none", "snappy", "zlib", "zstd", "lz4"),
}
_DEFAULT = {"parquet": "snappy", "orc": "zstd"}
_CSV_OPTIONS = ("header", "sep")
# Lines are joined so many at once.
_ROWS_AT_ONCE = 10_000


def write_table(
    table: pyarrow.Table, folder: str, window_id: int, settings: Settings, tree: Tree, sink: str
) -> None:
    """Write all rows below `folder`, which is there. FormatUnavailable for what only Spark can,
    NoLine for rows that readers would pass over."""
    only = only_column(settings, table.column_names)
    refuse_no_line(table.column(only).null_count if only is not None else 0, only or "")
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
    """FormatUnavailable for what only Spark can, before anything is written."""
    codec, _ = _codec(settings, sink)
    _writer(settings, codec, sink)


def _codec(settings: Settings, sink: str) -> tuple[str | None, str]:
    """The codec as pyarrow calls it, and how files end."""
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
            include_header=settings.says_true("header"),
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
# What Spark says of a write that failed, as errors that a person can act on. Pure.

_PORT = (
    "The path needs the port of fs.defaultFS (usually 8020), not the web port that storage= uses"
    " (usually 9870)."
)
# A web server's answer, taken for a length. (Hadoop 3.4)
_NO_RPC = "RPC response has a length of"

# What file systems of Linux, and HDFS unless it is told otherwise, take for a name.
_NAME_BYTES_MAX = 255
# What the messages of Hadoop have behind the name that could not be made.
_BEHIND = re.compile(r" \(exists=| in directory ")
_SHOWN = 40


def unreached_error(error: Exception, folder: str, sink: str) -> KitError | None:
    """An HDFS to which Spark does not come through: the driver reaches it by another way, and has
    noticed nothing. None if the error is of something else."""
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
    """A value that a folder is named by, and that is too long for a name. None if there is none in
    what the error says."""
    text = str(error).replace(" of ", "/")  # HDFS tells no path, but the "limit of NAME=VALUE"
    for column in partition_by:
        for found in re.findall(rf"/{re.escape(column)}=([^/\n]*)", text):
            value = _BEHIND.split(found)[0]
            size = len(f"{column}={value}".encode())
            if size > _NAME_BYTES_MAX:
                told = (
                    f"a value of the partition column {column} needs a folder name of {size}"
                    f" bytes, but the limit is {_NAME_BYTES_MAX}: {value[:_SHOWN]}…"
                )
                return FrameUnsuitable(sink=sink, path=folder, findings=told)
    return None


# ----------------------------------------------------------------------------
# Rows of a DataFrame into files: Spark's own writer, and Spark's own count of what it wrote.
# DataFrame API only, so Spark Connect too.

# Hadoop puts a file of checksums beside each file of a local folder. Nobody would read them: what
# is taken from there goes on without them. So another class of its own, for this write alone.
_LOCAL = {
    "fs.file.impl": "org.apache.hadoop.fs.RawLocalFileSystem",
    "fs.file.impl.disable.cache": "true",
}


def write_frame(
    frame: DataFrame, folder: str, settings: Settings, input_bytes: int | None, sink: str
) -> int:
    """Write all rows into a new folder, as Spark is told of it; how many rows there were, counted
    on their way. `input_bytes` is the size of the window's plans, None if it is not known. NoLine
    for rows that Spark leaves out; FormatUnavailable; an HDFS that Spark does not reach is
    StorageFailed or FolderUnsuitable."""
    from pyspark.sql import Observation
    from pyspark.sql import functions as F  # noqa: N812 (as all of Spark's users call it)

    if settings.target_file_bytes and input_bytes is not None:
        frame = frame.coalesce(max(1, -(-input_bytes // settings.target_file_bytes)))
    if settings.sort_by:
        # The partition columns first: Spark's writer wants its rows in their order, and sorts them
        # again, the rest undone, if they are not.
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
        refuse_no_line(int(observation.get["left_out"]), only)
    return int(observation.get["rows"])


def _explain(error: Exception, folder: str, settings: Settings, sink: str) -> None:
    """Raise the kit's own word for it, if there is one."""
    if _lacks_format(error, settings):
        raise _missing_format(settings, sink) from error
    told = unreached_error(error, folder, sink) or name_too_long_error(
        error, folder, settings.partition_by, sink
    )
    if told is not None:
        raise told from error


def _left_out(only: str, settings: Settings) -> Column:
    """Is this a row of csv of which Spark makes no line? It says nothing, and writes the rest: one
    whose only column becomes an empty text without quotes."""
    from pyspark.sql import functions as F  # noqa: N812 (as all of Spark's users call it)

    column, left_out = F.col(_quoted(only)), F.lit(False)
    if settings.says_true("quoteall"):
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
