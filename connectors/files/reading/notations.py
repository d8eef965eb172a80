"""Notes the order of day and month, and the decimal mark, that a column has shown.

A later file whose values allow both is then read in the same way.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress

import pyarrow
from pyarrow import types

from connectors.decoding.inference import name_key
from connectors.decoding.text.numbers import decimal_marks
from connectors.decoding.text.times import date_orders
from connectors.files.filesystems.base import Gone
from connectors.files.filesystems.compression import Undecodable
from connectors.files.filesystems.locator import Locator
from connectors.files.formats._typed import TypedFormat
from connectors.files.planning.index import FileRange
from connectors.files.reading.sampled_texts import Texts, read_texts
from windowlog.rows.conversion import is_number

# Most files have ISO dates, and this glance at their start spares them a second reading.
_GLANCE_BYTES = 64 * 2**10
_LOCAL_DATE = re.compile(rb"(?<!\d)\d\d?[-/]\d\d?[-/]\d{4}")
_FILES_MAX = 20


def shown_in(schema: pyarrow.Schema, files: Sequence[Texts]) -> dict[str, str]:
    """Return the notation of each column for which these files show exactly one."""
    shown = {}
    for field in schema:
        detect: Callable[[pyarrow.Array], set[str]]
        if _has_dates(field.type):
            detect = date_orders
        elif is_number(field.type):
            detect = decimal_marks
        else:
            continue
        key = name_key(field.name)
        signs = {sign for one in files if key in one.columns for sign in detect(one.columns[key])}
        if len(signs) == 1 and not (sign := signs.pop()).startswith("perhaps"):
            shown[field.name] = sign
    return shown


def shown_by_window(
    file_format: TypedFormat,
    known: Mapping[str, str],
    locator: Locator,
    pieces: Sequence[FileRange],
    widened: Collection[str] = (),
) -> dict[str, str]:
    """Return the first order of day and month of any column, and the notation of `widened` ones."""
    schema, files = file_format.schema, []
    open_columns = (field for field in schema if field.name not in known)
    wanted = pyarrow.schema(f for f in open_columns if _has_dates(f.type) or f.name in widened)
    for piece in pieces[:_FILES_MAX] if wanted.names and file_format.is_text else ():
        with (
            suppress(Gone, Undecodable, EOFError),
            locator.open(piece.path, piece.file, piece.head_on_disk) as file,
        ):
            glance = file.read(min(_GLANCE_BYTES, piece.length), piece.start) if file else b""
            # Without the NULs, UTF-16 looks like ASCII.
            if file is not None and (widened or _LOCAL_DATE.search(glance.replace(b"\0", b""))):
                reader = file_format.with_encoding(piece.encoding)
                files.append(read_texts(reader, schema, file.read, piece.end, piece.start))
    return shown_in(wanted, files)


def _has_dates(kind: pyarrow.DataType) -> bool:
    return bool(types.is_date(kind) or types.is_timestamp(kind))
