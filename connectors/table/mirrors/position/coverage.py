"""Which partitions of a table are followed, and which transactions its last copy has seen."""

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
    """The snapshot in which a table was copied.

    Attributes:
        text: What pg_current_snapshot() has returned.
        end_lsn: The snapshot has seen no commit from this LSN on.
    """

    text: str
    end_lsn: int


@dataclass(frozen=True, slots=True)
class Coverage:
    """The further state of a table that is partitioned or has no key. It is empty for others.

    Attributes:
        partitions: The followed partitions by their oids, or None if the table is not partitioned.
        new: The partitions whose copy has not begun. Their changes are ignored, because they may
            be from before the partition was attached.
        part: The partitions that the last copy was limited to, or None after a whole copy.
        snapshot: The snapshot of the last copy of a table without a key.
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

    def with_copy_begun(self, *, is_whole: bool) -> Coverage:
        """Return the coverage once a copy of the table, or of its new partitions, has begun."""
        return replace(self, new=frozenset(), part=None if is_whole else self.new)

    def to_json(self) -> dict[str, Any]:
        """Return the form that the log stores."""
        partitions = None
        if self.partitions is not None:
            partitions = [[oid, *partition] for oid, partition in self.partitions.items()]
        return {
            "partitions": partitions,
            "new": sorted(self.new),
            "part": None if self.part is None else sorted(self.part),
            "snapshot": None if self.snapshot is None else list(self.snapshot),
        }

    @classmethod
    def from_json(cls, stored: Any) -> Coverage:
        """Undo `to_json`. None gives the coverage of an ordinary table."""
        if stored is None:
            return cls()
        partitions = None
        if stored["partitions"] is not None:
            partitions = {oid: Partition(*fields) for oid, *fields in stored["partitions"]}
        return cls(
            partitions=partitions,
            new=frozenset(stored["new"]),
            part=None if stored["part"] is None else frozenset(stored["part"]),
            snapshot=None if stored["snapshot"] is None else Snapshot(*stored["snapshot"]),
        )


def visibility_test(snapshot: str) -> Callable[[int], bool]:
    """Return a function that tells by its id whether a snapshot sees a committed transaction.

    Example:
        >>> [visibility_test("10:14:10,12")(xid) for xid in range(9, 15)]
        [True, False, True, False, True, False]
    """
    _, xmax, running = snapshot.split(":")
    first_future_xid = int(xmax)
    running_xids = {int(xid) % _XIDS for xid in running.split(",") if xid}

    def is_visible(xid: int) -> bool:
        """Tell whether the snapshot sees what this transaction has committed."""
        # The change log has only the low 32 bits of an id, so the ids wrap around.
        began_before_snapshot = (xid - first_future_xid) % _XIDS >= _XIDS // 2
        return began_before_snapshot and xid not in running_xids

    return is_visible
