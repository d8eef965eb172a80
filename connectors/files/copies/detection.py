"""Tells from the names of its files what a folder holds."""

from __future__ import annotations

import os
import posixpath
import re
from collections.abc import Iterable
from functools import lru_cache
from typing import NamedTuple

from connectors.files.errors import FileInDoubt, Notices, the_pattern
from connectors.files.filesystems.base import (
    ALL_FILES,
    LAKE_FILES,
    FileSystem,
    Tree,
    compile_pattern,
)
from connectors.files.filesystems.local import LocalFileSystem
from connectors.files.planning.index import printable
from connectors.files.planning.rotation import name_of, unrotated
from connectors.files.planning.uploads import upload_suffixes, without_uploads
from connectors.files.settings import without_desktop_files
from windowed_base.clients.hdfs.paths import is_hdfs

_SUFFIXES = {
    "csv": (".csv", ".tsv", ".psv"),
    "json": (".json", ".jsonl", ".ndjson"),
    "parquet": (".parquet", ".parq", ".pq"),
    "orc": (".orc",),
    "avro": (".avro",),
    "lines": (".log", ".txt"),
}
_FORMATS = {suffix: name for name, suffixes in _SUFFIXES.items() for suffix in suffixes}
# No lake table keeps its rows in these formats.
_TEXTS = ("csv", "json", "lines")
# The answers for so many folders take a few megabytes.
_FOLDERS_MAX = 20_000
# FileSink gives these names to the files of a roll-up and of a redo.
_REWRITTEN = re.compile(r"(?:^|/)part-\d{8,}-(?:to-\d{8,}-|\d+-\d+\.v\d)")


def formats_in(folder: FileSystem, glob: str | None, name: str) -> dict[str | None, str]:
    """Return a file of each format that this pattern selects. None is an unknown format."""
    return {_format(path): path for path in sorted(_selected(folder, glob, name), reverse=True)}


def uploads_in(folder: FileSystem, glob: str | None, name: str) -> list[str]:
    """Return the unfinished uploads that this pattern selects, and that a new job leaves out."""
    return _list_as_new_job(folder, glob, name)[1]


def _selected(folder: FileSystem, glob: str | None, name: str) -> list[str]:
    tree, _ = _list_as_new_job(folder, glob, name)
    return [seen.path for seen in tree.files.values()]


def _list_as_new_job(folder: FileSystem, glob: str | None, name: str) -> tuple[Tree, list[str]]:
    glob = ALL_FILES if glob is None else glob
    pattern = without_desktop_files(compile_pattern(glob))
    return without_uploads(folder.walk(pattern, name), glob)


def _format(path: str) -> str | None:
    return _FORMATS.get(posixpath.splitext(unrotated(name_of(path.lower())))[1])


def warn_of_roll_ups(paths: Iterable[str], notices: Notices) -> None:
    """Warn of the new files that a FileSink has written in place of others."""
    for path in filter(_REWRITTEN.search, map(printable, paths)):
        text = (
            f"{path} comes from a file sink's roll-up or redo, and is read as a new file. If the"
            " files that it replaces were read, their records are repeated. Upsert by key, or add"
            " a second sink to the pipeline that writes this folder instead."
        )
        notices.give(FileInDoubt, path, text)


def warn_of_uploads(paths: Iterable[str], glob: str, notices: Notices) -> None:
    """Warn of the unfinished uploads among these new files, which only an older job reads."""
    suffixes = upload_suffixes(glob)
    for path in paths:
        if path.endswith(suffixes):
            text = (
                f"{printable(path)} is named like an unfinished upload. It is read, because this"
                " job began before version 0.6.0. If the upload breaks off and is sent again, its"
                f" records are repeated. To leave such files out, let {the_pattern()} select only"
                " complete files, as *.csv does."
            )
            notices.give(FileInDoubt, path, text, finding="upload")


class LakeTable(NamedTuple):
    """A table whose files also hold rows that were deleted. `kind` is Delta, Iceberg or Hudi."""

    kind: str
    location: str


def lake_table_in(folder: FileSystem, glob: str | None, name: str) -> LakeTable | None:
    """Return a table to which a file belongs that this pattern selects."""
    tables = LakeTables(folder, name)
    paths = (path for path in _selected(folder, glob, name) if _format(path) not in _TEXTS)
    return next(filter(None, map(tables.of, paths)), None)


class LakeTables:
    """Looks for a table's metadata in each folder above a file, once for each folder."""

    def __init__(self, folder: FileSystem, name: str) -> None:
        self._folder = folder
        self._name = name
        location = folder.location
        if isinstance(folder, LocalFileSystem):
            location = os.path.realpath(location)
        scheme, slashes, rest = location.rpartition("://")
        top, *self._above = rest.rstrip("/").split("/")
        self._top = scheme + slashes + top
        self._kind = lru_cache(_FOLDERS_MAX)(self._kind_by)

    def of(self, path: str) -> LakeTable | None:
        """Return the table that has the file at this path within the folder, if one does."""
        names, depth = [*self._above, *path.split("/")], len(self._above)
        for level, below in enumerate(names):
            root = "../" * (depth - level) + "".join(f"{each}/" for each in names[depth:level])
            # Other files may lie beside the two folders of an Iceberg table.
            iceberg = ["metadata"] if below in ("data", "metadata") else []
            for metadata in ("_delta_log", ".hoodie", *iceberg):
                if kind := self._kind(root + metadata):
                    return LakeTable(kind, "/".join([self._top, *names[:level]]))
        return None

    def _kind_by(self, metadata: str) -> str | None:
        names = self._folder.names(metadata, self._name)
        found = (LAKE_FILES.search(f"{metadata}/{each}") for each in names)
        return next((each.lastgroup for each in found if each), None)

    def warn(self, file_format: str, paths: Iterable[str], notices: Notices) -> None:
        """Warn of each table to which one of these files belongs."""
        for table in filter(None, map(self.of, () if file_format in _TEXTS else paths)):
            article = "an" if table.kind == "Iceberg" else "a"
            reader = f"{table.kind}Input"
            if table.kind == "Hudi" or is_hdfs(table.location):
                reader = "Spark, and write with exactly_once"
            text = (
                f"{table.location} is {article} {table.kind} table. Its files also hold deleted"
                f" rows, and updates and compaction repeat rows. Read it as a table with {reader}."
            )
            notices.give(FileInDoubt, table.location, text, finding="lake table")
