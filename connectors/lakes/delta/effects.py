"""Finds the files whose rows a commit adds and removes."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import NamedTuple

from ..table import VersionGone
from .actions import CommitFile, DataFile
from .log import Log, has_file

RESTORE = "RESTORE"
# These add only new files, and remove only present ones. The protocol also allows a commit to name
# a file again, as CLONE does, so other operations are compared with the version before them.
_PLAIN_OPERATIONS = {
    "COPY INTO",
    "CREATE OR REPLACE TABLE AS SELECT",
    "DELETE",
    "MERGE",
    "REPLACE TABLE AS SELECT",
    "STREAMING UPDATE",
    "TRUNCATE",
    "UPDATE",
    "WRITE",
}


class Effect(NamedTuple):
    """What a commit does to the rows. If it has a `feed`, those files say the same in less."""

    added: Sequence[DataFile] = ()
    removed: Sequence[DataFile] = ()
    feed: Sequence[DataFile] = ()


def find_effect(log: Log, commit: CommitFile) -> Effect:
    """Return a commit's effect. Only an unusual commit needs the list of the table's files."""
    flags = commit.data_change_flags()
    # A restore may copy its actions from a checkpoint, in which no file changes data.
    if True not in flags and commit.operation != RESTORE:
        return Effect()
    added = commit.files("add")
    removed = commit.files("remove")
    if removed and (feed := commit.files("cdc")):
        return Effect(added, removed, feed)
    is_plain = commit.operation in _PLAIN_OPERATIONS and False not in flags
    if is_plain and _have_partition_values(log, commit, removed):
        return Effect(added, removed)
    before = log.files(commit.version.number - 1)
    replaced = {file.path for file in added if file.path in before}
    replaced |= {file.path for file in removed if has_file(before, file)}
    kept = {file.path for file in added if file.path in before and is_same(before[file.path], file)}
    return Effect(
        added=[file for file in added if file.path not in kept],
        removed=[before[path] for path in sorted(replaced - kept)],
    )


def _have_partition_values(log: Log, commit: CommitFile, removed: Sequence[DataFile]) -> bool:
    """A writer may leave the partition values out of a `remove`."""
    if not removed:
        return True
    number = commit.version.number
    with suppress(VersionGone):
        before = log.definition(max(0, number - 1) if commit.action("metaData") else number)
        return all(file.partition.keys() == before.partition_columns.keys() for file in removed)
    return False


def is_same(first: DataFile, second: DataFile) -> bool:
    """Tell whether two actions for one path stand for the same rows."""
    return first.vector == second.vector and first.partition == second.partition
