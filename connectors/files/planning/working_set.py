"""Chooses the files of a large folder that matching and planning have to look at.

Most files were read and have not changed, or they are new and far from their turn. Both kinds stay
in columns. The working set is the rest: the files of active index entries, the oldest new files,
the files of which those may be copies, and all files outside the pattern.
"""

from __future__ import annotations

import os
from dataclasses import replace

import pyarrow
from pyarrow import compute

from ..filesystems.base import NEVER_AGAIN, FileId, Seen, Tree
from ..filesystems.compression import SUFFIXES
from ..filesystems.file_table import LISTED, FileTable, table_of, unmatched
from .index import MISSING_FILES_MAX, Index
from .rotation import original_paths

# The first plan of a listing is quick with few new files. Each later batch searches all columns
# again, so those are larger.
FIRST_BATCH_FILES = 1000
BATCH_FILES = 10_000


class WorkingSet:
    """Hands out one listing in batches. A small listing is a single batch."""

    def __init__(self, index: Index, listing: Tree) -> None:
        self._index = index
        self._listing = listing
        self._files: dict[FileId, Seen] = {}
        self._batch_files = FIRST_BATCH_FILES
        self._backlog = None
        entries, files = index.entries, listing.files
        if not isinstance(files, FileTable):
            if packed := entries.packed():
                self._unpack(packed.table, _as_table(files))
            return
        packed = entries.packed()
        changed = unmatched(files.table, packed.table)
        if len(files) - len(changed) != len(packed):
            self._unpack(unmatched(packed.table, files.table), changed)
        known = compute.is_in(changed["inode"], entries.active_inodes())
        new = changed.filter(compute.invert(known))
        # The same order as that of `planning.Candidate`.
        born = compute.if_else(compute.greater(new["born_ns"], NEVER_AGAIN), new["born_ns"], None)
        since = compute.min_element_wise(born, new["mtime_ns"])
        order = [("since", "ascending"), ("path", "ascending")]
        self._backlog = new.take(compute.sort_indices(new.append_column("since", since), order))

    def _unpack(self, rows: pyarrow.Table, listed: pyarrow.Table) -> None:
        """Activate these packed entries. If very many have left no trace, archive the oldest."""
        packed = self._index.entries.packed()
        listed = pyarrow.concat_tables([listed, _as_table(self._listing.others)])
        traced = compute.or_(
            *(compute.is_in(rows[name], listed[name]) for name in ("inode", "path"))
        )
        gone = rows.filter(compute.invert(traced)).sort_by([("mtime_ns", "descending")])
        for some in (rows.filter(traced), gone[:MISSING_FILES_MAX]):
            self._index.entries.activate(packed.keys_of(some))
        for some in gone[MISSING_FILES_MAX:].to_batches(BATCH_FILES):
            self._index.archive_entries(packed.keys_of(some))

    @property
    def has_more(self) -> bool:
        """Whether some new files were not handed out yet."""
        return bool(self._backlog)

    def backlog_bytes(self) -> int:
        """Return the size on disk of the new files that were not handed out yet."""
        return int(compute.sum(self._backlog["size"]).as_py()) if self._backlog else 0

    def next_batch(self, *, everything: bool = False) -> Tree:
        """Drop the files that are finished, add more new ones, and return the working set."""
        listed, entries = self._listing.files, self._index.entries
        if self._backlog is None or not isinstance(listed, FileTable):
            return self._listing
        entries.pack(self._listing)
        count = len(self._backlog) if everything else self._batch_files
        files = self._files | listed.unpack(self._backlog[:count])
        self._backlog, self._batch_files = self._backlog[count:], BATCH_FILES
        files = {i: seen for i, seen in files.items() if i not in entries}
        files |= listed.with_inodes({i.inode for i in entries.active})
        # Whatever has the path of a missing file may be its restored copy.
        paths = {entry.path for i, entry in entries.active.items() if i not in files}
        files |= listed.where("path", map(os.fsencode, paths | self._index.empty.keys()))
        added = files | self._listing.others
        while added:  # an original may itself be a copy
            entries.activate(added)
            added = {
                i: s for i, s in self._possible_originals(listed, added).items() if i not in files
            }
            files |= added
        taken = pyarrow.array([os.fsencode(seen.path) for seen in files.values()], "large_binary")
        early = compute.is_in(self._backlog["path"], taken)
        if compute.any(early).as_py():
            self._backlog = self._backlog.filter(compute.invert(early))
        self._files = files
        return replace(self._listing, files=files)

    def _possible_originals(
        self, listed: FileTable[FileId, Seen], files: dict[FileId, Seen]
    ) -> dict[FileId, Seen]:
        entries = self._index.entries
        # A copy that has changed is judged again, like an unknown file.
        unknown = [
            seen for i, seen in files.items() if i not in entries.active or entries.active[i].copy
        ]
        paths = {path for seen in unknown for path in original_paths(seen.path)}
        paths |= {seen.path + suffix for seen in unknown for suffix in SUFFIXES}
        # Whole seconds prove nothing, and all files of an unpacked archive may share them.
        times = {seen.mtime_ns for seen in unknown if seen.mtime_ns % 10**9}
        as_old = entries.packed().where("mtime_ns", times)
        named = listed.where("path", map(os.fsencode, paths))
        return named | listed.with_inodes(i.inode for i in as_old)


def _as_table(files: dict[FileId, Seen]) -> pyarrow.Table:
    return table_of([(*i, os.fsencode(seen.path), *seen[1:]) for i, seen in files.items()], LISTED)
