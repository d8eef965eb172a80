"""Finds out where an existing staging folder has its ledger.

Up to version 0.4.0, everything lay directly in the staging folder. Such a folder is never
converted, because a running driver would not notice that. A new one never gets any of the old
names, so drivers that create it at the same time all choose the same ledger.
"""

from __future__ import annotations

from dataclasses import replace

from file_sink.errors import FolderUnsuitable
from file_sink.filesystems.tree import Tree
from file_sink.layout import CONTENTS, Places

_LEDGER_FOLDERS = frozenset({"manifests", "marks", "runs"})


def has_hidden_staging(tree: Tree, path: str) -> bool | None:
    """Tell whether a dot begins the name of the path's staging folder. None means it has none."""
    for is_hidden in (False, True):
        if tree.kind(Places(path, is_hidden=is_hidden).staging_root):
            return is_hidden
    return None


def find_ledger(tree: Tree, places: Places, sink: str) -> Places:
    """Return the places that have the ledger. Raises FolderUnsuitable if there are two ledgers."""
    root = places.staging_root
    if not _has_ledger(tree, root):
        return places
    if _has_ledger(tree, f"{root}/{CONTENTS}"):
        raise FolderUnsuitable(
            sink=sink,
            path=places.path,
            reason=f"{root} has two ledgers. Version 0.4.0 or earlier does not see the one in"
            f" {CONTENTS}, and has written its own next to it",
            remedy="Upgrade every job that writes this folder. Then keep the ledger that was"
            f" written last: move either {CONTENTS} or everything else out of {root}. Batch runs"
            " that only the other ledger knows are written again if you repeat them.",
        )
    return replace(places, is_flat=True)


def _has_ledger(tree: Tree, folder: str) -> bool:
    if tree.kind(folder) != "folder":
        return False
    return any(entry.name in _LEDGER_FOLDERS for entry in tree.list(folder))
