"""Deletion vectors, which list the positions of a file's deleted rows. This also runs in tasks."""

from __future__ import annotations

import uuid
import zlib
from importlib.util import find_spec
from typing import TYPE_CHECKING, NamedTuple

from .failures import Unreadable

if TYPE_CHECKING:
    from pyroaring import BitMap64

    from .folder import File

_Z85 = "0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ.-:+=^!/*?&<>()[]{}@%$#"
_UUID_CHARS = 20
_MAGIC = (1681511377).to_bytes(4, "little")


class Vector(NamedTuple):
    """Where a vector is. By its `storage`, `text` is a UUID ("u"), a path ("p") or data ("i")."""

    storage: str
    text: str
    offset: int
    size_bytes: int
    row_count: int

    @property
    def path(self) -> str | None:
        """The vector's file, or None if the log has its data."""
        if self.storage != "u":
            return None if self.storage == "i" else self.text
        name = uuid.UUID(bytes=_decode_z85(self.text[-_UUID_CHARS:]))
        return f"{self.text[:-_UUID_CHARS]}/deletion_vector_{name}.bin".lstrip("/")


def read_positions(vector: Vector | None, file: File | None) -> BitMap64:
    """Return the deleted positions. Raises ValueError if the vector is damaged."""
    if find_spec("pyroaring") is None:
        reason = "it has deletion vectors, and the package pyroaring is not installed"
        raise Unreadable(reason, "Install it: pip install 'windowed-connectors[delta]'.")
    from pyroaring import BitMap64

    if vector is None:
        return BitMap64()
    data = _decode_z85(vector.text) if file is None else _read_checked(vector, file)
    if not data.startswith(_MAGIC):
        raise ValueError("a deletion vector has an unknown format")
    positions = BitMap64.deserialize(data[len(_MAGIC) : vector.size_bytes])
    if len(positions) != vector.row_count:
        raise ValueError(f"a deletion vector has {len(positions)} rows, not {vector.row_count}")
    return positions


def _read_checked(vector: Vector, file: File) -> bytes:
    """In a file, the data stands between four bytes for its size and four for its checksum."""
    with file.open() as stream:
        stream.seek(vector.offset + 4)
        stored = bytes(stream.read(vector.size_bytes + 4))
    data = stored[:-4]
    if zlib.crc32(data).to_bytes(4, "big") != stored[-4:]:
        raise ValueError("a deletion vector has a wrong checksum")
    return data


def _decode_z85(text: str) -> bytes:
    data = bytearray()
    for start in range(0, len(text), 5):
        # Rust's encoder begins the last group with one # for each byte that it lacks.
        group = text[start : start + 5].lstrip("#")
        number = 0
        for character in group:
            number = number * len(_Z85) + _Z85.index(character)
        data += number.to_bytes(len(group) - 1, "big")
    return bytes(data)
