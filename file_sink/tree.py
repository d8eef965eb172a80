"""The public import path of Tree, for `storage=`. The code is in `file_sink/filesystems/`."""

from file_sink.filesystems.local import LocalTree
from file_sink.filesystems.tree import Entry, ExchangingTree, Kind, Tree

__all__ = ["Entry", "ExchangingTree", "Kind", "LocalTree", "Tree"]
