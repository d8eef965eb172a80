"""Deletes the working folders of roll-ups once no reader can still be listing them."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from typing import TYPE_CHECKING

from file_sink.filesystems.tree import ExchangingTree, walk
from file_sink.layout import folders_of, join_path, parent_of, published_file
from file_sink.rollups.switching import TWIN, VOID
from windowed_base.messages.errors import KitError, RecordExists, RecordNotFound

if TYPE_CHECKING:
    from file_sink.layout import Places

# How long a reader may take to list the published folder. DuckDB 1.5 and pyarrow 26 list one folder
# after another and skip those that have vanished. They would silently miss rows if the previous
# folder were emptied, or a second switch came, while they list. The time is measured by the working
# folder's mtime, which survives a restart and needs no record.
LISTING_S = 60.0
_DEBRIS = ".debris"


class Sweeping:
    """Deletes the working folders of roll-ups, but never a foreign file in them."""

    def __init__(self, tree: ExchangingTree, places: Places, layout: str) -> None:
        self._tree = tree
        self._places = places
        self._layout = layout

    def existing(self) -> list[str]:
        """Return the names of all working folders."""
        return [entry.name for entry in self._tree.list(self._places.rolled())]

    def sweep(self, names: Iterable[str]) -> None:
        """Delete these working folders, unless readers may still be listing them.

        Each is renamed first, so that no other driver can switch to a half-deleted twin.
        """
        places = [self._set_aside(name) for name in names]
        debris = [place for place in places if not self._grace_s(place)]
        if not debris or not self._is_durable():
            return
        for place in debris:
            inner = [join_path(place, entry.name) for entry in self._tree.list(place)]
            if all(map(self.bring_over, inner)):
                self._tree.remove(place)

    def grace_s(self) -> float:
        """Return the seconds for which readers may still be listing a previous folder."""
        return max(
            (self._grace_s(self._places.rolled(name)) for name in self.existing()), default=0.0
        )

    def _grace_s(self, place: str) -> float:
        shown = any(entry.name not in (TWIN, VOID) for entry in self._tree.list(place))
        age_s = self._tree.age_s(place)
        # A time far in the future means that a clock was changed.
        if not shown or age_s is None or not -LISTING_S < age_s < LISTING_S:
            return 0.0
        return LISTING_S - max(age_s, 0.0)

    def _set_aside(self, name: str) -> str:
        place = self._places.rolled(name)
        if name.endswith(_DEBRIS):
            return place
        with suppress(RecordNotFound, RecordExists):
            self._tree.rename(place, f"{place}{_DEBRIS}")
        return f"{place}{_DEBRIS}"

    def _is_durable(self) -> bool:
        """Sync earlier switches, and return whether that worked.

        Their driver may have died before syncing. A power cut would then bring back the previous
        folder after we have emptied it.
        """
        try:
            self._tree.sync(parent_of(self._places.path) or "/")
            self._tree.sync(self._places.rolled())
        except KitError:
            return False
        return True

    def bring_over(self, folder: str) -> bool:
        """Move foreign files that arrived during the switch into the new published folder.

        Return False if one had to stay, because its name is taken or it cannot be moved.
        """
        try:
            return self._bring_over(folder)
        except KitError:
            return False

    def _bring_over(self, folder: str) -> bool:
        foreign = [
            path
            for path, _ in walk(self._tree, folder)
            if published_file(self._layout, path) is None
        ]
        if not foreign or self._tree.kind(self._places.path) != "folder":
            return not foreign
        moved, stayed = [], False
        for path in foreign:
            target = join_path(self._places.path, path)
            try:
                self._tree.make(parent_of(target), durable=False)
                self._tree.rename(join_path(folder, path), target)
                moved.append(path)
            except RecordExists:
                stayed = True
            except RecordNotFound:
                continue  # another driver has moved it
        for below in folders_of(moved):
            self._tree.sync(join_path(self._places.path, below))
        return not stayed
