"""Storages for the window log. To add one, see `windowlog.storage.by_url`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from windowlog.storage.database import DatabaseStorage
from windowlog.storage.hdfs import HdfsStorage
from windowlog.storage.local import LocalStorage
from windowlog.storage.memory import MemoryStorage
from windowlog.storage.mirrored import MirroredStorage
from windowlog.storage.opening import Place, open_sides, open_storage

if TYPE_CHECKING:
    from windowlog.storage.objects import ObjectStorage

__all__ = [
    "DatabaseStorage",
    "HdfsStorage",
    "LocalStorage",
    "MemoryStorage",
    "MirroredStorage",
    "ObjectStorage",
    "Place",
    "open_sides",
    "open_storage",
]


def __getattr__(name: str) -> type[ObjectStorage]:
    """Import ObjectStorage only for the programs that use it."""
    if name != "ObjectStorage":
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    from windowlog.storage.objects import ObjectStorage

    return ObjectStorage
