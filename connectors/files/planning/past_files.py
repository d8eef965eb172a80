"""Compares the files of a folder with those that were read, there or at an earlier place."""

from __future__ import annotations

from collections import defaultdict
from contextlib import suppress

from connectors.files.filesystems.base import FileId, Gone, Seen, Tree
from connectors.files.filesystems.compression import Undecodable
from connectors.files.filesystems.file_readers import tail_digest
from connectors.files.filesystems.locator import Locator
from connectors.files.planning.edits import checksum_of
from connectors.files.planning.index import Entry, Index
from windowed_base.contracts.past_data import PastData

# A new file under a new name is compared with this many lost files of its size.
_COMPARED_MAX = 3


def find_past_files(index: Index, listing: Tree, locator: Locator) -> PastData:
    """Compare a listing with an index that was matched with all of it."""
    files = dict(listing.files.items())
    entries = {i: entry for i, entry in index.entries.items() if entry.offset and not entry.copy}

    def has_bytes(file_id: FileId, entry: Entry) -> bool:
        """Compare a listed file with an entry."""
        return _has_read_bytes(locator, file_id, files[file_id], entry)

    recognised = {
        file_id
        for file_id in entries.keys() & files.keys()
        if entries[file_id].is_done(files[file_id]) or has_bytes(file_id, entries[file_id])
    }
    edited = (entries.keys() & files.keys()) - recognised
    # A small file that was copied without its time has the same bytes, but counts as a new one.
    lost_by_trait: dict[str | int, list[FileId]] = defaultdict(list)
    for file_id in entries.keys() - files.keys():
        lost_by_trait[entries[file_id].path].append(file_id)
        lost_by_trait[entries[file_id].size].append(file_id)
    kept = set(recognised)
    doubtful = set(edited)
    for file_id in files.keys() - index.entries.keys():
        namesakes = lost_by_trait.get(files[file_id].path, [])
        candidates = namesakes or lost_by_trait.get(files[file_id].size, [])[:_COMPARED_MAX]
        originals = [old for old in candidates if has_bytes(file_id, entries[old])]
        kept.update(originals[:1])
        if namesakes or originals:
            doubtful.add(file_id)
    kept_bytes = sum(entries[file_id].offset for file_id in kept)
    known_count = len(entries) + index.archive.rows
    loss = "" if kept_bytes == index.bytes else _describe_loss(len(kept), known_count)
    has_forgotten_files = index.files > len(index.entries) + index.archive.rows
    return PastData(
        loss=loss,
        recognised=len(recognised),
        doubtful=len(doubtful),
        may_have_more=not files or has_forgotten_files,
    )


def _has_read_bytes(locator: Locator, file_id: FileId, seen: Seen, entry: Entry) -> bool:
    """Tell whether a file begins with the bytes that were read under this entry."""
    with suppress(Gone, Undecodable), locator.open(seen.path, file_id, None) as file:
        if file is None or file.status.size < entry.offset:
            return False
        if tail_digest(file.read, entry.offset) != entry.tail:
            return False
        return entry.checksum is None or checksum_of(file, entry.offset) == entry.checksum
    return False


def _describe_loss(kept_count: int, read_count: int) -> str:
    if kept_count < read_count:
        return f"lacks {read_count - kept_count:,} of the {read_count:,} file(s) that it has read"
    return "has skipped files, read some again, or read another folder before"
