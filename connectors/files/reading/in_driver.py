"""Decodes a window's ranges in the driver, in several threads where that is faster."""

from __future__ import annotations

import os
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import replace

import pyarrow

from connectors.files.filesystems.base import OpenFile
from connectors.files.formats import Format
from connectors.files.formats._rows import Rows, Stopped
from connectors.files.formats._typed import LeftOut
from connectors.files.planning.index import FileRange
from connectors.files.reading.checker import Checker
from connectors.files.reading.problems import Reporter

# As many as the tasks of a window of the default size. More would mostly wait for Python's lock.
THREADS_MAX = 4

# Batches of rows, and the lines left out, each after its range's path and start.
_Decoded = tuple[list[pyarrow.RecordBatch], list[tuple[str, int, LeftOut]]]


class TooLarge(Exception):
    """The decoded rows exceed their limit."""


def is_native(file_format: Format, schema: pyarrow.Schema | None) -> bool:
    """Tell whether Arrow does most of the decoding, so that threads can share the work."""
    if file_format.name == "json":
        return schema is not None and not any(map(pyarrow.types.is_nested, schema.types))
    return file_format.name in ("csv", "orc", "parquet")


def decode_pieces(
    file_format: Format,
    reporter: Reporter,
    checker: Checker,
    encoding_of: Callable[[FileRange, OpenFile], str | None],
    bytes_max: float,
    *,
    in_threads: bool,
) -> _Decoded:
    """Decode the reporter's ranges. The result and the error are those of reading them in order."""
    # The checker, the reporter and the streams of compressed files have state.
    turn = threading.Lock()
    size_bytes = 0

    def decode(piece: FileRange) -> _Decoded:
        nonlocal size_bytes
        batches: list[pyarrow.RecordBatch] = []
        lines: list[tuple[str, int, LeftOut]] = []
        own = replace(file_format, left_out=lines) if isinstance(file_format, Rows) else file_format
        with ExitStack() as stack:
            with turn:
                file = stack.enter_context(checker.open(piece))
                encoding = encoding_of(piece, file)

            def read_in_turn(length: int, offset: int) -> bytes:
                with turn:
                    return file.read(length, offset)

            read = file.read if file.codec is None else read_in_turn
            try:
                for batch in own.with_encoding(encoding).decode(
                    read, piece.path, piece.start, piece.end
                ):
                    batches.append(batch)
                    with turn:
                        size_bytes += batch.get_total_buffer_size()
                    if size_bytes > bytes_max:
                        raise TooLarge
            except Stopped as stopped:
                with turn:
                    raise reporter.error(stopped.problem, file, encoding) from None
        return batches, lines

    threads = min(THREADS_MAX, os.cpu_count() or 1, len(reporter.pieces)) if in_threads else 1
    if threads > 1:
        with ThreadPoolExecutor(threads, "windowed-decode") as pool:
            parts = list(pool.map(decode, reporter.pieces))
    else:
        parts = list(map(decode, reporter.pieces))
    return [b for batches, _ in parts for b in batches], [n for _, lines in parts for n in lines]
