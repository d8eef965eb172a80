"""Finds and deletes a sink's own files, so that its pipeline can begin again."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING

from file_sink.errors import FolderTaken
from file_sink.filesystems.hdfs import HdfsTree
from file_sink.filesystems.local import LocalTree
from file_sink.layout import (
    FILES,
    WINDOWS,
    folders_of,
    join_path,
    newest_published,
    parent_of,
    published_file,
)
from file_sink.publishing.existing_files import is_data
from file_sink.publishing.overwriting import SUCCESS, contents_of
from file_sink.settings import FORMATS
from windowed_base.messages.errors import RecordNotFound, StorageFailed

if TYPE_CHECKING:
    from file_sink.filesystems.tree import Tree
    from file_sink.settings import Settings


def own_files(tree: Tree, path: str, settings: Settings, sink: str) -> list[str]:
    """Return the relative paths of the files that a sink has published, in any format or layout.

    Raises FolderTaken if another file would keep a window's folder, and so its id, in use.
    """
    found = contents_of(tree, path, settings)
    formats = [replace(settings, format=name) for name in FORMATS]
    ours = {
        name
        for name in found.data
        if published_file(FILES, name)
        and any(is_data(name.rpartition("/")[2], each) for each in formats)
    }
    for name in sorted({*found.data, *found.other_files, *found.other_folders} - ours):
        if settings.layout == WINDOWS and newest_published(WINDOWS, name.split("/")[:1]):
            reason = f"{name} lies in the folder of a window, and the sink did not write it"
            raise FolderTaken(sink=sink, path=path, reason=reason, remedy="Move it away.")
    return [*([SUCCESS] if ours and SUCCESS in found.data else []), *sorted(ours)]


def delete_files(tree: Tree, folder: str, names: Sequence[str]) -> None:
    """Delete these files durably. Raises StorageFailed if one is left."""
    for name in names:
        tree.remove(join_path(folder, name))
    doomed = set(names)
    for below in sorted(set(map(parent_of, names))):
        for entry in tree.list(join_path(folder, below)):
            if join_path(below, entry.name) in doomed:
                reason = f"the file {join_path(below, entry.name)} could not be deleted"
                raise StorageFailed(where=folder, reason=reason, remedy="Check the permissions.")
        with suppress(RecordNotFound):
            tree.sync(join_path(folder, below) or "/")


def delete_empty_partitions(tree: Tree, path: str, settings: Settings) -> None:
    """Delete the partition folders without entries. A bucket has none."""
    if isinstance(tree, LocalTree | HdfsTree):
        partitions = contents_of(tree, path, settings).partitions
        for below in filter(None, folders_of(f"{name}/" for name in partitions)):
            tree.remove_if_empty(join_path(path, below))
        with suppress(RecordNotFound):
            tree.sync(path)
