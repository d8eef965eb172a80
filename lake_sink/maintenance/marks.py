"""The mark in a file's name, which says who wrote the file and at which version of the table.

It lets a clean-up tell the sink's own files from others, also after the table's history has
expired, and also if a driver died before it could commit them.
"""

from __future__ import annotations

import re
from dataclasses import dataclass

from lake_sink.ledger import file_stem

_IN_NAME = re.compile(r"-w([0-9a-f]{16})v(\d+)[-.][^/]*\Z")


@dataclass(frozen=True, slots=True)
class Mark:
    """Its text stands in the names of data files, manifests and manifest lists.

    Attributes:
        writer: A digest of the sink's key and the table's id. Two tables may share a folder.
        version: The newest Delta version or Iceberg sequence number that the writer had seen.
    """

    writer: str
    version: int

    def __str__(self) -> str:
        return f"w{self.writer}v{self.version}"

    @classmethod
    def of(cls, key: str, table_id: object, version: int) -> Mark:
        """Build the mark of the sink with this ledger key."""
        return cls(file_stem(f"{key}/{table_id}")[:16], version)


def read_mark(path: str) -> Mark | None:
    """Return the mark in a file's name, if it has one."""
    found = _IN_NAME.search(path)
    return None if found is None else Mark(found[1], int(found[2]))
