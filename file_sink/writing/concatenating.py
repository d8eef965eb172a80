"""Writes the rows of several of the sink's own files into one, piece by piece."""

from __future__ import annotations

import io
import shutil
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from typing import TYPE_CHECKING, Any, BinaryIO

import pyarrow

from file_sink.writing.writers import arrow_codec
from windowed_base.rows import parquet
from windowed_base.rows.conversion import convert, nulls
from windowed_base.rows.pieces import gathered

if TYPE_CHECKING:
    from file_sink.settings import Settings

Opener = Callable[[], BinaryIO]
# Each read of a bucket is a request.
_READ_BYTES = 4 * 2**20


def join(files: Sequence[Opener], output: Any, settings: Settings) -> None:
    """Write the files' rows in order, with the last one's columns.

    Those of the other files must be the first of these. Their rows get NULL in the rest.
    """
    found = arrow_codec(settings.format, settings.compression)
    assert found is not None, "the files were written with it"
    codec = found[0]
    if settings.format == "parquet":
        _join_parquet(files, output, codec)
        return
    with ExitStack() as stack:
        if codec is not None:
            output = stack.enter_context(pyarrow.CompressedOutputStream(output, codec))
        if settings.format == "csv":
            _join_csv(files, output, codec, settings)
            return
        for file in files:
            with _unpacked(file, codec) as lines:
                shutil.copyfileobj(lines, output, _READ_BYTES)


@contextmanager
def _unpacked(file: Opener, codec: str | None) -> Iterator[Any]:
    with file() as stream:
        plain = stream if codec is None else pyarrow.CompressedInputStream(stream, codec)
        yield io.BufferedReader(plain, _READ_BYTES)


def _join_csv(files: Sequence[Opener], output: Any, codec: str | None, settings: Settings) -> None:
    separator, has_header = settings.options.get("sep", ",").encode(), settings.is_enabled("header")

    def separators(record: bytes) -> int:
        return sum(unquoted.count(separator) for unquoted in record.split(b'"')[::2])

    with _unpacked(files[-1], codec) as lines:
        widest = _record(lines)
    if has_header:
        output.write(widest)
    for file in files:
        with _unpacked(file, codec) as lines:
            first = _record(lines)
            ending = separator * (separators(widest) - separators(first)) + b"\n"
            if first and not has_header:
                output.write(first[:-1] + ending)
            if ending == b"\n":
                shutil.copyfileobj(lines, output, _READ_BYTES)
            while record := _record(lines):
                output.write(record[:-1] + ending)


def _record(lines: BinaryIO) -> bytes:
    """Read up to the next line break outside quotes. The sink doubles a quote inside a value."""
    parts, quotes = [], 0
    while line := lines.readline():
        parts.append(line)
        quotes += line.count(b'"')
        if quotes % 2 == 0:
            break
    return b"".join(parts)


def _join_parquet(files: Sequence[Opener], output: Any, codec: str | None) -> None:
    import pyarrow.parquet

    with files[-1]() as stream:
        columns = pyarrow.schema(f.with_nullable(True) for f in parquet.opened(stream).schema_arrow)

    def pieces() -> Iterator[pyarrow.Table]:
        for file in files:
            with file() as stream:
                for rows in parquet.read(parquet.opened(stream)):
                    yield pyarrow.table([_column(rows, field) for field in columns], schema=columns)

    with pyarrow.parquet.ParquetWriter(output, columns, compression=codec) as writer:
        for rows in gathered(pieces()):
            writer.write_table(rows)


def _column(rows: pyarrow.Table, field: pyarrow.Field) -> Any:
    if field.name not in rows.column_names:
        return nulls(len(rows), field.type)
    return convert(rows[field.name], field.type)
