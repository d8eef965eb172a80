"""Remembers the files of a batch write, so that a retry can tell whether their rows are gone.

Missing files alone prove nothing, because a compaction may have copied their rows. The rows are
gone only if no other file could have them. A file could not if it is older than the write, lies in
another partition, or comes from another write that is known to have no copy.
"""

from __future__ import annotations

from collections.abc import Mapping
from os.path import commonpath
from typing import TYPE_CHECKING, NamedTuple
from urllib.parse import unquote

from file_sink.layout import FILES, join_path, parent_of, published_file
from file_sink.publishing.existing_files import visible_entries
from windowed_addons.jobs.abilities import Presence

if TYPE_CHECKING:
    from file_sink.filesystems.tree import Entry, Tree
    from file_sink.layout import Places
    from file_sink.manifests import Staged

_TAG_CHARS = 4


class Receipt(NamedTuple):
    """What the ledger keeps of a write's files. Version 0.5.0 stored only their number.

    Attributes:
        file_count: The number of files, or 0 if they have no rows.
        partition: The deepest folder that has all of them.
        written_ms: When one of them was written, by the file system's clock, or 0.
        tag: The end of the random part of their names. Files of another folder's ledger may have
            the same window number.
    """

    file_count: int = 0
    partition: str = ""
    written_ms: int = 0
    tag: str = ""

    def encode(self) -> str:
        """Return the stored form, in which the parts that change least come first."""
        return "\t".join(map(str, self))

    @classmethod
    def decode(cls, text: str) -> Receipt:
        """Read the stored form. The name of a partition has no tab, because Spark escapes it."""
        if "\t" not in text:
            return cls(int(text))
        file_count, partition, written_ms, tag = text.split("\t")
        return cls(int(file_count), partition, int(written_ms), tag)


def describe_files(tree: Tree, places: Places, staged: Staged) -> Receipt:
    """Return the receipt for staged files."""
    if not staged.files:
        return Receipt()
    first = staged.files[0]
    folder = join_path(places.staged(staged.folder), parent_of(first.source or first.name))
    return Receipt(
        file_count=len(staged.files) if staged.rows else 0,
        partition=commonpath([parent_of(file.name) for file in staged.files]),
        written_ms=max((entry.modified_ms or 0 for entry in tree.list(folder)), default=0),
        tag=_read_tag(first.name),
    )


def find_files(
    tree: Tree, folder: str, window_id: int, receipts: Mapping[int, Receipt]
) -> Presence:
    """Tell whether a window's rows are there. `receipts` has its own, and those of other writes."""
    receipt = receipts[window_id]
    count = 0
    may_have_copy = False
    for path, entry in visible_entries(tree, folder):
        writer_id = _find_writer(path, receipts)
        count += writer_id == window_id
        may_have_copy |= writer_id is None and _could_have_rows(path, entry, receipt)
    if count >= receipt.file_count:
        return Presence.PRESENT
    if count:
        return Presence.PARTLY
    return Presence.UNKNOWN if may_have_copy else Presence.GONE


def find_partitions(tree: Tree, folder: str, receipts: Mapping[int, Receipt]) -> set[str]:
    """Return the folders that have files of these writes. "" is the folder itself."""
    paths = (path for path, _ in visible_entries(tree, folder))
    return {parent_of(path) for path in paths if _find_writer(path, receipts) is not None}


def _find_writer(path: str, receipts: Mapping[int, Receipt]) -> int | None:
    """Return the window whose receipt covers the file, if any."""
    file = published_file(FILES, path)
    if file is None or file.last not in receipts:
        return None
    receipt = receipts[file.last]
    is_covered = _read_tag(path) == receipt.tag if receipt.tag else receipt.file_count > 0
    return file.last if is_covered else None


def _read_tag(path: str) -> str:
    file = published_file(FILES, path)
    return file.ending.lstrip(".").partition(".")[0][-_TAG_CHARS:] if file else ""


def _could_have_rows(path: str, entry: Entry, receipt: Receipt) -> bool:
    if entry.modified_ms is not None and entry.modified_ms < receipt.written_ms:
        return False
    ours, theirs = _read_partition(receipt.partition), _read_partition(parent_of(path))
    return all(theirs.get(column, value) == value for column, value in ours.items())


def _read_partition(folder: str) -> dict[str, str]:
    """Return each column's value. A program that reads `month=01` may write it as `month=1`."""
    parts = (unquote(name).lower().partition("=") for name in folder.split("/") if "=" in name)
    return {column: value.lstrip("0") for column, _, value in parts}
