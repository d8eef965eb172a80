"""Names and places of files, as a sink writes and readers find them. Pure functions, no I/O."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from datetime import datetime
from decimal import Decimal
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    import pyarrow


# ----------------------------------------------------------------------------
# Paths with slashes, absolute or relative, none at the end. Pure functions.


def join_path(*parts: str) -> str:
    """A path of its parts; empty ones are left out."""
    return "/".join(part for part in parts if part)


def is_inside(path: str, folder: str) -> bool:
    """Is `path` the folder, or in it?"""
    return path == folder or path.startswith(f"{folder}/")


def parent_of(path: str) -> str:
    """The folder that a path is in; "" for a bare name."""
    return path.rpartition("/")[0]


def folders_of(paths: Iterable[str]) -> list[str]:
    """The folders that relative paths are in, all of them, inner ones first; "" is among them."""
    found = {""}
    for path in paths:
        while path := parent_of(path):
            found.add(path)
    return sorted(found, reverse=True)


# ----------------------------------------------------------------------------
# Where everything is: the only arithmetic of paths and names. Pure functions, no I/O.
#
# PATH/window_id=00000042/day=1/part-00000042-00003-000.parquet    layout `windows`
# PATH/day=1/part-00000042-00003-000.parquet                       layout `files`
# PATH.staging/staged/000000000042.RUN.TOKEN/day=1/part-…          the same files before
# PATH.staging/spark/000000000042.RUN.TOKEN/…                      where Spark writes
# PATH.staging/rolled/000000000042.RUN.TOKEN/twin/…            a roll-up: what PATH becomes, or was

WINDOWS = "windows"
FILES = "files"
LAYOUTS = (WINDOWS, FILES)

# Not `window`: Spark's own F.window makes a column of that name.
WINDOW_COLUMN = "window_id"

# Task, and the number inside the task: `part-00003-UUID-c001.snappy.parquet`, and with partitions
# `part-00003-UUID.c001.snappy.parquet`.
_SPARK_FILE = re.compile(r"part-(\d{5,})-[0-9a-f-]{36}[-.]c(\d{3,})((?:\.[\w-]+)*)")


@dataclass(frozen=True, slots=True)
class Places:
    """The folders of one sink. `path` is absolute and has no slash at its end."""

    path: str

    @property
    def staging(self) -> str:
        """The sink's own folder: beside, never inside the published one."""
        return f"{self.path}.staging"

    def staged(self, name: str = "") -> str:
        """Where whole and durable files wait; without a name, all of them."""
        return join_path(self.staging, "staged", name)

    def spark(self, name: str = "") -> str:
        """Where Spark writes. What a dead driver's executors still write there is never taken."""
        return join_path(self.staging, "spark", name)

    def rolled(self, name: str = "") -> str:
        """Where a roll-up makes the twin of the published folder; without a name, all of them."""
        return join_path(self.staging, "rolled", name)

    def window(self, window_id: int) -> str:
        """The folder in which readers find a window, in layout `windows`."""
        return join_path(self.path, _window_folder(window_id))

    def published(self, layout: str, window_id: int, name: str) -> str:
        """Where readers find the file that is staged under the relative path `name`."""
        return join_path(self.window(window_id) if layout == WINDOWS else self.path, name)

    def overlaps(self, other: Places) -> bool:
        """Would one of these sinks write into what the other one publishes or stages?"""
        ours, theirs = (self.path, self.staging), (other.path, other.staging)
        return any(is_inside(a, b) or is_inside(b, a) for a in ours for b in theirs)


def _window_folder(window_id: int) -> str:
    """`window_id=00000042`: a name that readers of Hive partitions take for a column."""
    return f"{WINDOW_COLUMN}={window_id:08d}"


def file_name(window_id: int, task: int, number: int, ending: str) -> str:
    """A file's name: nothing random in it, and none like it in another window."""
    return f"part-{window_id:08d}-{task:05d}-{number:03d}{ending}"


def from_spark(name: str, window_id: int) -> str | None:
    """Our name for a file that Spark named; None for what is no rows: `_SUCCESS`, `.crc` …"""
    match = _SPARK_FILE.fullmatch(name)
    return file_name(window_id, int(match[1]), int(match[2]), match[3]) if match else None


# ----------------------------------------------------------------------------
# Names of published files, as anybody finds them in a folder: whose are they, and which windows'?
# Pure functions, no I/O.
#
# part-00000042-00003-000.parquet                 rows of window 42
# part-00000001-to-00000042-000.parquet           rows of windows 1 to 42, joined by a roll-up

_FOLDER = re.compile(rf"{WINDOW_COLUMN}=(\d{{8,18}})")
_FILE = re.compile(r"part-(\d{8,18})-(?:to-(\d{8,18})|\d{5,})-(\d{3,})((?:\..*)?)")


@dataclass(frozen=True, slots=True)
class PublishedFile:
    """A file of ours: its path below the published folder, the windows whose rows it has, the
    number at its name's end, how the name ends, and its size."""

    path: str
    first: int
    last: int
    number: int
    ending: str
    bytes: int = 0


def published_file(layout: str, path: str, size: int = 0) -> PublishedFile | None:
    """What the relative path of a published file says; None if it is not one of ours."""
    match = _FILE.fullmatch(path.rpartition("/")[2])
    if match is None:
        return None
    first, last = int(match[1]), int(match[2] or match[1])
    if layout == WINDOWS:
        folder = _FOLDER.fullmatch(path.partition("/")[0])
        if folder is None or int(folder[1]) != last or "/" not in path:
            return None
    return PublishedFile(path, first, last, int(match[3]), match[4], size)


def joined_name(first: int, last: int, number: int, ending: str) -> str:
    """The name of a file with the rows of these windows: like none of a single window."""
    return f"part-{first:08d}-to-{last:08d}-{number:03d}{ending}"


def newest_published(layout: str, names: Iterable[str]) -> int:
    """The newest window among the names in a published folder (layout `files`: of files in all
    folders); 0 if there is none."""
    known = _FOLDER if layout == WINDOWS else _FILE
    matches = [match for match in map(known.fullmatch, names) if match]
    windows = [m[1] if layout == WINDOWS else m[2] or m[1] for m in matches]
    return max(map(int, windows), default=0)


# ----------------------------------------------------------------------------
# Hive partition folders as Spark names them, for rows that pyarrow writes. Pure functions.

NOTHING = "__HIVE_DEFAULT_PARTITION__"
# What Hive and Spark write as %XX in a folder's name.
_ESCAPED = frozenset("\"#%'*/:=?\\{[]^\x7f") | frozenset(map(chr, range(1, 32)))


def split_by_partition(
    table: pyarrow.Table, columns: Sequence[str]
) -> list[tuple[str, pyarrow.Table]]:
    """(folder, rows without these columns) for each set of values, by folder. One, with "" for the
    folder, where there are no columns."""
    if not columns:
        return [("", table)]
    rows: dict[str, list[int]] = {}
    values = zip(*(table.column(name).to_pylist() for name in columns), strict=True)
    for at, row in enumerate(values):
        rows.setdefault(partition_folder(columns, row), []).append(at)
    data = table.drop_columns(list(columns))
    return [(name, data.take(rows[name])) for name in sorted(rows)]


def partition_folder(columns: Sequence[str], values: Sequence[Any]) -> str:
    """`day=2024-05-01/country=de`."""
    pairs = zip(columns, values, strict=True)
    return "/".join(
        f"{_escape(column)}={_escape(partition_text(value))}" for column, value in pairs
    )


def partition_text(value: Any) -> str:
    """A value in a folder's name."""
    if value is None or value == "":
        return NOTHING
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, datetime):
        return value.replace(tzinfo=None).isoformat(" ")
    if isinstance(value, Decimal):
        return format(value, "f")
    return str(value)


def _escape(name: str) -> str:
    return "".join(f"%{ord(c):02X}" if c in _ESCAPED else c for c in name)
