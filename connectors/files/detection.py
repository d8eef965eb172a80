"""Tells the format of a folder's files from their names, for `windowed copy`."""

from __future__ import annotations

import posixpath
from collections.abc import Mapping
from contextlib import closing
from typing import Any

from connectors.files.filesystems.base import ALL_FILES, compile_pattern
from connectors.files.planning.rotation import name_of, unrotated
from connectors.files.settings import filesystem_at

_SUFFIXES = {
    "csv": (".csv", ".tsv", ".psv"),
    "json": (".json", ".jsonl", ".ndjson"),
    "parquet": (".parquet", ".parq", ".pq"),
    "orc": (".orc",),
    "avro": (".avro",),
    "lines": (".log", ".txt"),
}
_FORMATS = {suffix: name for name, suffixes in _SUFFIXES.items() for suffix in suffixes}
_DESKTOP_FILES = ("thumbs.db", "desktop.ini", "~$")
_DELTA_FILES = (f"_delta_log/{0:020}.json", "_delta_log/_last_checkpoint")


def formats_in(path: str, options: Mapping[str, Any], name: str) -> dict[str | None, str]:
    """Return a file of each format that a FileInput with these options sees. None is unknown."""
    pattern = compile_pattern(options.get("pattern", ALL_FILES))
    with closing(filesystem_at(path, *map(options.get, ("storage", "storage_options")))) as folder:
        paths = [seen.path for seen in folder.walk(pattern, name).files.values()]
    names = ((name_of(path.lower()), path) for path in sorted(paths, reverse=True))
    return {_format(name): path for name, path in names if not name.startswith(_DESKTOP_FILES)}


def _format(name: str) -> str | None:
    return _FORMATS.get(posixpath.splitext(unrotated(name))[1])


def is_delta_table(path: str, options: Mapping[str, Any], name: str) -> bool:
    """Tell whether the folder is a Delta table, whose files also hold rows that were deleted."""
    with closing(filesystem_at(path, *map(options.get, ("storage", "storage_options")))) as folder:
        return any(folder.status(each, name) for each in _DELTA_FILES)
