"""Tells from the names of its files what a folder holds."""

from __future__ import annotations

import posixpath
from contextlib import suppress

from connectors.files.errors import Unreadable
from connectors.files.filesystems.base import ALL_FILES, FileSystem, compile_pattern
from connectors.files.planning.rotation import name_of, unrotated
from connectors.files.settings import without_desktop_files
from windowlog.errors import ObjectStoreRefused

_SUFFIXES = {
    "csv": (".csv", ".tsv", ".psv"),
    "json": (".json", ".jsonl", ".ndjson"),
    "parquet": (".parquet", ".parq", ".pq"),
    "orc": (".orc",),
    "avro": (".avro",),
    "lines": (".log", ".txt"),
}
_FORMATS = {suffix: name for name, suffixes in _SUFFIXES.items() for suffix in suffixes}
_DELTA_FILES = (f"_delta_log/{0:020}.json", "_delta_log/_last_checkpoint")


def formats_in(folder: FileSystem, glob: str | None, name: str) -> dict[str | None, str]:
    """Return a file of each format that this pattern selects. None is an unknown format."""
    pattern = without_desktop_files(compile_pattern(ALL_FILES if glob is None else glob))
    paths = [seen.path for seen in folder.walk(pattern, name).files.values()]
    return {_format(path): path for path in sorted(paths, reverse=True)}


def _format(path: str) -> str | None:
    return _FORMATS.get(posixpath.splitext(unrotated(name_of(path.lower())))[1])


def is_delta_table(folder: FileSystem, name: str) -> bool:
    """Tell whether the folder is a Delta table, whose files also hold rows that were deleted."""
    # S3 answers "forbidden" for a missing key if the right to list is limited to a prefix.
    with suppress(ObjectStoreRefused, Unreadable):
        return any(folder.status(each, name) for each in _DELTA_FILES)
    return False
