"""Parses the files of a table's log: commits, and checkpoints with their sidecars."""

from __future__ import annotations

import json
import re
import zlib
from collections.abc import Iterator, Mapping, Sequence
from functools import cached_property
from typing import Any, NamedTuple
from urllib.parse import unquote

from windowed_base.rows import parquet

from ..table import Version
from .failures import decoding
from .folder import Folder
from .vectors import Vector

LOG = "_delta_log"
_ROW_COUNT = re.compile(r'\{\s*"numRecords"\s*:\s*(\d+)')
_ADD_FIELDS = "path size partitionValues deletionVector stats stats_parsed.numRecords"


class DataFile(NamedTuple):
    """An action `add`, `remove` or `cdc`. Only the path and the vector are certain in a `remove`.

    Attributes:
        partition: The texts of the partition values, by physical names in lower case.
        row_count: The rows in the file, including those that its vector deletes.
        ranges: The physical name and the two bounds of each column whose bounds were asked for.
    """

    path: str
    vector: Vector | None
    partition: Mapping[str, str | None]
    size_bytes: int | None
    row_count: int | None
    ranges: tuple[tuple[str, Any, Any], ...] = ()


def decode_path(uri: str) -> str:
    """Return a path of the log in one spelling, since writers encode different characters."""
    return re.sub("^file:/+", "/", unquote(uri))


def _data_file(action: Mapping[str, Any], bounded: Sequence[str]) -> DataFile:
    partition = dict(action.get("partitionValues") or ())
    counted = _ROW_COUNT.match(action.get("stats") or "")
    parsed = action.get("stats_parsed") or {}
    return DataFile(
        path=decode_path(action["path"]),
        vector=_vector(action.get("deletionVector")),
        partition={name.lower(): text for name, text in partition.items()},
        size_bytes=action.get("size"),
        row_count=int(counted[1]) if counted else parsed.get("numRecords"),
        ranges=tuple(_ranges(action.get("stats"), bounded)) if bounded else (),
    )


def _ranges(text: str | None, names: Sequence[str]) -> Iterator[tuple[str, Any, Any]]:
    try:
        stats = json.loads(text or "{}")
    except ValueError:
        return  # Statistics are optional, so damaged ones must not stop a read.
    for name in names:
        match [(stats.get(end) or {}).get(name) for end in ("minValues", "maxValues")]:
            case [int(lower), int(upper)]:
                yield name, lower, upper
            case [str(lower), str(upper)]:
                # Writers cut texts off, and may add a mark or leave half of a character.
                start, end = (b.rstrip("?\ufffd").encode(errors="ignore") for b in (lower, upper))
                yield name, start, end + b"\xff"


def _vector(fields: Mapping[str, Any] | None) -> Vector | None:
    # Old checkpoints of deltalake have empty fields in place of NULL.
    if not fields or not fields["storageType"]:
        return None
    text = fields["pathOrInlineDv"]
    return Vector(
        storage=fields["storageType"],
        text=decode_path(text) if fields["storageType"] == "p" else text,
        offset=fields.get("offset") or 0,
        size_bytes=fields["sizeInBytes"],
        row_count=fields["cardinality"],
    )


def _json_actions(data: bytes, kind: str) -> Iterator[dict[str, Any]]:
    """Parse only the lines that name this kind of action, because a commit can be very long."""
    word = f'"{kind}"'.encode()
    end = 0
    while (found := data.find(word, end)) >= 0:
        start = data.rfind(b"\n", 0, found) + 1
        end = data.find(b"\n", found) + 1 or len(data)
        if (action := json.loads(data[start:end]).get(kind)) is not None:
            yield action


def commit_path(number: int) -> str:
    """Return the path of a version's commit, from the table's folder."""
    return f"{LOG}/{number:020}.json"


class CommitFile:
    """The actions of one commit. The constructor reads it, or raises FileNotFoundError."""

    def __init__(self, folder: Folder, number: int) -> None:
        self._number = number
        self._path = commit_path(number)
        self._data, self.status = folder.file(self._path).read()

    def action(self, kind: str) -> dict[str, Any] | None:
        """Return the action of a kind that a commit has at most once."""
        with decoding(self._path):
            return next(_json_actions(self._data, kind), None)

    @cached_property
    def _actions(self) -> list[dict[str, Any]]:
        """Parse every line, so that a damaged one cannot hide a file."""
        with decoding(self._path):
            return [dict(json.loads(line)) for line in self._data.splitlines() if line.strip()]

    def files(self, kind: str, bounded: Sequence[str] = ()) -> list[DataFile]:
        """Return the files of the actions "add", "remove" or "cdc"."""
        with decoding(self._path):
            return [_data_file(line[kind], bounded) for line in self._actions if line.get(kind)]

    def data_change_flags(self) -> set[bool]:
        """Return the values of `dataChange` among the added and removed files."""
        files = (line.get("add") or line.get("remove") for line in self._actions)
        return {file.get("dataChange", True) for file in files if file}

    @cached_property
    def _info(self) -> dict[str, Any]:
        return self.action("commitInfo") or {}

    @property
    def operation(self) -> str:
        """The writer's word for the commit, such as MERGE."""
        return str(self._info.get("operation") or "an unnamed operation")

    @cached_property
    def version(self) -> Version:
        """The version that the commit has made. Its mark survives a copy of the table."""
        time_us = self.status.modified_at_us
        if "inCommitTimestamp" in self._info:
            time_us = self._info["inCommitTimestamp"] * 1000
        elif isinstance(writer_ms := self._info.get("timestamp"), int):
            # A bucket cuts off the fraction of a second, so a start by time could miss a commit.
            time_us = max(time_us, writer_ms * 1000)
        return Version(self._number, time_us, f"{zlib.crc32(self._data):08x}")


class Checkpoint:
    """The state of the table at one version. `paths` are all of its parts."""

    def __init__(self, folder: Folder, paths: Sequence[str]) -> None:
        self._folder = folder
        self.paths = paths

    def action(self, kind: str) -> dict[str, Any] | None:
        """Return the action of a kind that a table has once, without reading the list of files."""
        return next((action for path in self.paths for action in self._read(path, kind)), None)

    def files(self, bounded: Sequence[str] = ()) -> Iterator[DataFile]:
        """Yield the table's data files."""
        sidecars = [
            f"{LOG}/_sidecars/{decode_path(action['path']).rpartition('/')[2]}"
            for path in self.paths
            for action in self._read(path, "sidecar")
        ]
        for path in [*self.paths, *sidecars]:
            with decoding(path):
                for action in self._read(path, "add", _ADD_FIELDS.split()):
                    yield _data_file(action, bounded)

    def _read(self, path: str, kind: str, fields: Sequence[str] = ()) -> Iterator[dict[str, Any]]:
        file = self._folder.file(path)
        with decoding(path):
            if path.endswith(".json"):
                yield from _json_actions(file.read()[0], kind)
                return
            with file.open() as stream:
                stored = parquet.opened(stream)
                if kind in stored.schema_arrow.names:
                    names = [f"{kind}.{field}" for field in fields] or [kind]
                    for rows in stored.iter_batches(4096, columns=names, use_threads=False):
                        yield from rows[kind].drop_null().to_pylist()
