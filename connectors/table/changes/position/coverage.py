"""What a position knows of a table that has partitions, or has no key."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from typing import Any, NamedTuple

_XIDS = 2**32


class Partition(NamedTuple):
    """A partition that holds rows.

    Attributes:
        mark: Differs after the partition has left its table or the publication, and come back.
        file: Its storage, which a rewrite replaces.
        is_reordered: Its columns have another order than the table's.
    """

    mark: str
    file: int
    is_reordered: bool


class Snapshot(NamedTuple):
    """The transactions that a copy has seen, as the server prints them, and where they end."""

    text: str
    end_lsn: int


@dataclass(frozen=True, slots=True)
class Coverage:
    """For an ordinary table, all of this is empty.

    Attributes:
        partitions: Those that are followed, by their ids, or None if the table is not partitioned.
        new: Those whose copy has not begun. Their changes may be from before they were attached.
        part: Those that the last copy was limited to, if it was.
        snapshot: That of the last copy of a table without a key.
    """

    partitions: Mapping[int, Partition] | None = None
    new: frozenset[int] = frozenset()
    part: frozenset[int] | None = None
    snapshot: Snapshot | None = None

    def __bool__(self) -> bool:
        return self.partitions is not None or self.snapshot is not None

    @property
    def joined(self) -> set[int]:
        """The partitions whose changes are taken."""
        return set(self.partitions or ()) - self.new

    @property
    def copied(self) -> set[int]:
        """The partitions that the last copy was to read."""
        return self.joined if self.part is None else self.joined & self.part

    def begun(self, *, is_whole: bool) -> Coverage:
        """Return the coverage once a copy of the table, or of its new partitions, has begun."""
        return replace(self, new=frozenset(), part=None if is_whole else self.new)

    def to_json(self) -> dict[str, Any]:
        """Return the form that the log stores."""
        partitions = self.partitions
        return {
            "partitions": None if partitions is None else [[n, *p] for n, p in partitions.items()],
            "new": sorted(self.new),
            "part": None if self.part is None else sorted(self.part),
            "snapshot": self.snapshot and list(self.snapshot),
        }

    @classmethod
    def from_json(cls, stored: Any) -> Coverage:
        """Undo `to_json`. None gives the coverage of an ordinary table."""
        if stored is None:
            return cls()
        listed, snapshot = stored["partitions"], stored["snapshot"]
        partitions = None if listed is None else {n: Partition(*rest) for n, *rest in listed}
        part = None if stored["part"] is None else frozenset(stored["part"])
        return cls(partitions, frozenset(stored["new"]), part, snapshot and Snapshot(*snapshot))


def visibility_test(snapshot: str) -> Callable[[int], bool]:
    """Return a test of whether a snapshot sees a committed transaction.

    Example:
        >>> [visibility_test("10:14:10,12")(xid) for xid in range(9, 15)]
        [True, False, True, False, True, False]
    """
    _, upper, listed = snapshot.split(":")
    first_new, running = int(upper), {int(xid) % _XIDS for xid in listed.split(",") if xid}
    # The log has only the low 32 bits of an id.
    return lambda xid: xid not in running and (xid - first_new) % _XIDS >= _XIDS // 2
