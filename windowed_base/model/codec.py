"""Encode and decode records: frame with version, length and checksum, and timestamps as text."""

from __future__ import annotations

import hashlib
import json
import re
import zlib
from datetime import UTC, datetime
from typing import Any

from windowed_base.messages.errors import NewerFormat, RecordTorn
from windowed_base.model.values import Json

# ----------------------------------------------------------------------------
# Records
#
# A record is one line and a body:
#
#     windowlog 1 window 42 311 8c1f2a90
#     {"window": 42, ...}
#
# that is: magic, format version, kind, id, body length in bytes, CRC-32 (hexadecimal) over
# everything else (the line without the CRC, and the body). The form of the first line is fixed for
# all future formats, and the CRC is checked before the version: a flipped bit anywhere is then
# *torn*, never "a newer format".

FORMAT = 1
MAGIC = b"windowlog"
_FIRST_LINE = re.compile(
    rb"windowlog (\d{1,9}) ([a-z]{1,16}) (\d{1,19}) (\d{1,12}) ([0-9a-f]{8})\n"
)


def encode(kind: str, record_id: int, body: Json, version: int = FORMAT) -> bytes:
    """The stored bytes of a record of JSON. ASCII only: a path that is not valid UTF-8 survives as
    JSON escapes."""
    # One value per line, for readability. `indent` runs in pure Python and is four times slower.
    text = json.dumps(body, separators=(",\n ", ": "), sort_keys=True, allow_nan=False)
    return frame(kind, record_id, text.encode("ascii") + b"\n", version)


def decode(data: bytes, *, kind: str, record_id: int, name: str, known: int = FORMAT) -> Any:
    """The JSON body of a record that was read completely. Errors as `unframe`."""
    return json.loads(unframe(data, kind=kind, record_id=record_id, name=name, known=known))


def frame(kind: str, record_id: int, body: bytes, version: int = FORMAT) -> bytes:
    """The stored bytes of a record whose body is any bytes."""
    start = b"%s %d %s %d %d" % (MAGIC, version, kind.encode("ascii"), record_id, len(body))
    return b"%s %08x\n%s" % (start, _crc(start, body), body)


def unframe(data: bytes, *, kind: str, record_id: int, name: str, known: int = FORMAT) -> bytes:
    """The body of a record that was read completely.

    Raises RecordTorn when it is not exactly what `frame` wrote for this kind and id, NewerFormat
    when it is intact but of a format above `known`. `name` is only for the message.
    """
    match = _FIRST_LINE.match(data)
    if match is None:
        raise RecordTorn(name=name, expected="a windowlog record", found=repr(data[:40]))
    body = data[match.end() :]
    version, found_kind, found_id, length, crc = match.groups()
    if len(body) != int(length):
        raise RecordTorn(name=name, expected=f"{int(length)} bytes", found=f"{len(body)} bytes")
    found_crc = _crc(data[: match.start(5) - 1], body)
    if found_crc != int(crc, 16):
        raise RecordTorn(name=name, expected=f"CRC {crc.decode()}", found=f"{found_crc:08x}")
    if not FORMAT <= int(version) <= known:
        raise NewerFormat(name=name, version=int(version), known=known)
    found = f"{found_kind.decode()} {int(found_id)}"
    if found != f"{kind} {record_id}":
        raise RecordTorn(name=name, expected=f"{kind} {record_id}", found=found)
    return body


def digest(data: bytes) -> str:
    """Return a record's SHA-256 in hexadecimal, as the next record and the ledgers store it."""
    return hashlib.sha256(data).hexdigest()


def _crc(start: bytes, body: bytes) -> int:
    return zlib.crc32(body, zlib.crc32(start))


# ----------------------------------------------------------------------------
# Timestamps


def format_time(moment: datetime) -> str:
    """Format a timestamp as ISO 8601 in UTC, with microseconds."""
    return moment.astimezone(UTC).isoformat(timespec="microseconds").replace("+00:00", "Z")


def parse_time(text: str) -> datetime:
    """Parse a timestamp that `format_time` wrote."""
    return datetime.fromisoformat(text)
