"""MirroredStorage: the records of a log on two sides, a local one and its replica."""

from __future__ import annotations

import copy
import logging
import os
import time
import uuid
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from typing import cast

from windowed_base.arguments import known_arguments
from windowed_base.contracts import Storage
from windowed_base.messages.errors import BadArgument, RecordNotFound, StorageFailed
from windowlog import records
from windowlog.records import check_name, create_exclusively
from windowlog.storage.log_copies import (
    FIXED,
    FolderPairs,
    MonitoredStorage,
    Outage,
    Pairing,
    RecordDiffers,
    RecordsLost,
    Relation,
    Side,
    folder_id,
    judge_sides,
    mismatch_error,
    newest_pairing,
    older_mirror_error,
    own_id,
    put_record,
    read_side,
    taken_over_error,
)

logger = logging.getLogger(__name__)

# ----------------------------------------------------------------------------
# State shared by all folders of a mirrored log (see design/log_format.md#pairings)
#
#     start    read both sides and check that they belong together
#     begin    before the first write: create a pairing if needed, and synchronize the sides
#     check    after each creation: verify that our pairing is still the newest

# If several drivers create the first pairing at once, one wins and the others read it again.
RACES_MAX = 5


class Pair:
    """The pairing and outage state of a MirroredStorage and its subfolders. Not thread-safe."""

    def __init__(
        self, local: Storage, mirror: MonitoredStorage, required: bool, clock_s: Callable[[], float]
    ) -> None:
        self._local = local
        self._mirror = mirror
        self.required = required
        self._clock_s = clock_s
        self._folders = FolderPairs(local, mirror)
        self._forget()

    def _forget(self) -> None:
        self._outage = Outage(self._local.describe(), self._mirror.describe(), self._clock_s)
        self._sides: tuple[Side, Side] | None = None
        self._relation = Relation.NEW
        # `_pairing` says which side decides, and `_newest` is what we expect on the mirror. They
        # differ only while a new pairing is being created.
        self._pairing: Pairing | None = None
        self._newest: Pairing | None = None
        self._begun = False

    def register(self, path: str, local: Storage, mirror: Storage) -> None:
        """Add a folder of this log. Does no I/O."""
        self._folders.register(path, local, mirror)

    @property
    def away(self) -> str | None:
        """Why the mirror is unavailable, or None if it is available."""
        return self._outage.why

    @property
    def mirror_decides(self) -> bool:
        """Whether the mirror is the side that is read, and written first."""
        self.start()
        if self._relation is Relation.PAIRED and self._pairing is not None:
            return self._pairing.required
        return self._relation is Relation.JOIN or (self._relation is Relation.NEW and self.required)

    @property
    def kept(self) -> bool:
        """Whether the two sides are already paired."""
        self.start()
        return self._relation is Relation.PAIRED

    def standing(self) -> str:
        """Return the status that `show` prints."""
        if not self.kept:
            return self._relation.describe()
        return f"away ({self.away})" if self.away is not None else "level"

    def start(self) -> None:
        """Read and check both sides, once.

        Raises MirrorMismatch, MirrorNotAdopted, or the error of a mirror that is needed.
        """
        if self._sides is not None:
            return
        local = read_side(self._local)
        began_s = self._clock_s()
        try:
            mirror = read_side(self._mirror)
        except Exception as error:
            if not self._mirror.is_outage(error) or not self._may_go_alone(local):
                raise
            unseen = Side(self._mirror.describe(), local.pairing, number=local.number)
            self._remember(Relation.PAIRED, local, unseen)
            self._outage.begin(error, began_s)
            return
        if local.folder is None and mirror.pairing is not None and not mirror.pairing.required:
            # Another driver may have paired this very folder between the two reads.
            local = replace(local, folder=read_side(self._local).folder)
        self._remember(judge_sides(local, mirror), local, mirror)
        try:
            if self.kept:
                # Marks are read without a sync, so the plans that they purge must be copied first.
                self.level(*FIXED)
        except BaseException:
            self._sides = None
            raise

    def _remember(self, relation: Relation, local: Side, mirror: Side) -> None:
        self._sides, self._relation = (local, mirror), relation
        self._pairing = self._newest = mirror.pairing

    def _may_go_alone(self, local: Side) -> bool:
        pairing = local.pairing
        if self.required or pairing is None or pairing.required:
            return False
        return pairing.folder == local.folder

    def begin(self) -> None:
        """Create a pairing if needed and synchronize. Raises Fenced after too many lost races."""
        self.start()
        for _ in range(RACES_MAX):
            if self._begun or self.away is not None or self._ensure_pairing():
                self._begun = True
                return
            self._sides = None
            self.start()
            if self.kept:
                # Earlier reads saw only one side, because the sides were not paired yet.
                self.level_all()
        raise taken_over_error(*self._snapshots(), "it keeps pairing the two sides of this log")

    def _ensure_pairing(self) -> bool:
        made = self._pairing
        if made is not None and made.required == self.required:
            # A folder that joins, or a driver that died before it had copied the mirror's record.
            if self._snapshots()[0].pairing != made:
                folder_id(self._local)
                self.level_all()
                self._store_pairing(made)
            return True
        if self._relation in (Relation.FILL, Relation.PAIRED):
            self.level_all()
        return self._pair(made.pair if made is not None else str(uuid.uuid4()))

    def _pair(self, pair: str) -> bool:
        """Make the next pairing, under our folder's id. False if another driver was faster."""
        local, mirror = self._snapshots()
        made = Pairing(
            number=1 + max(local.number, mirror.number),
            pair=pair,
            folder=own_id(self._local, self._mirror, local),
            required=self.required,
            local=local.where,
            mirror=mirror.where,
        )
        name, data = made.record()
        if not create_exclusively(self._mirror.within(records.PAIRINGS), name, data):
            return False
        self._newest = made
        logger.info("Paired %s with the replica %s", local.where, mirror.where)
        if self._relation is not Relation.NEW:
            # Copy what other drivers wrote so far. Their later writes will see our pairing.
            self.level_all()
        self._store_pairing(made)
        return True

    def _store_pairing(self, made: Pairing) -> None:
        """Copy the pairing to the local side. This is last: it lets the folder continue alone."""
        name, data = made.record()
        with self.explaining():
            put_record(self._local.within(records.PAIRINGS), name, data)
        local, mirror = self._snapshots()
        self._sides = replace(local, pairing=made, number=made.number), mirror
        self._pairing, self._newest, self._relation = made, made, Relation.PAIRED

    def take_over(self) -> None:
        """`adopt --folder`: this folder is the log's from now on, and goes on from the mirror."""
        self._remember(Relation.JOIN, *self.sides())
        self._adopt()

    def refill(self) -> None:
        """`adopt --mirror`: the mirror gets what this folder has."""
        self._remember(Relation.FILL, *self.sides())
        self.level_all()
        self._adopt()

    def _adopt(self) -> None:
        made = self._pairing
        if not self._pair(made.pair if made is not None else str(uuid.uuid4())):
            raise taken_over_error(*self._snapshots(), "it created a pairing at the same time")
        self._begun = True

    def sides(self) -> tuple[Side, Side]:
        """Return fresh, unchecked snapshots of the local side and the mirror."""
        return read_side(self._local), read_side(self._mirror)

    def level_all(self) -> None:
        """Synchronize every registered folder."""
        self.level(*self._folders.known())

    def level(self, *paths: str) -> None:
        """Synchronize these folders, following the side that decides."""
        with self.explaining(), self.outages():
            if self.away is None:
                decides = self.mirror_decides
                self._folders.level(paths, mirror_decides=decides, check=self._compare)

    def check(self, *, elsewhere: bool = False) -> None:
        """Raise Fenced if our pairing was superseded, or MirrorMismatch if it is gone.

        With `elsewhere`, a newer pairing of our own folder is accepted.
        """
        with self.outages():
            if self.away is None:
                self._compare(elsewhere=elsewhere)

    def _compare(self, *, elsewhere: bool = False) -> None:
        """Compare whole pairings, because two logs can have the same pairing number."""
        ours, theirs = self._newest, newest_pairing(self._mirror.within(records.PAIRINGS))
        if ours == theirs:
            return
        if (
            elsewhere
            and ours
            and theirs
            and (ours.pair, ours.folder) == (theirs.pair, theirs.folder)
        ):
            return
        if theirs is not None and (ours is None or _follows(ours, theirs)):
            known = ours.number if ours is not None else 0
            evidence = (
                f"pairing {theirs.number} of the two sides has replaced this driver's pairing "
                f"{known}"
            )
            raise taken_over_error(*self._snapshots(), evidence)
        local, mirror = self.sides()
        judge_sides(local, mirror)
        raise older_mirror_error(local, mirror)

    def reachable(self) -> bool:
        """Return whether to use the mirror. If a retry is due, reconnect and synchronize first."""
        if self._outage.due():
            with self.outages():
                self._mirror.close()
                self._compare()
                self._outage.why = None
                self.level_all()
            if self.away is None:
                self._outage.end()
        return self.away is None

    @contextmanager
    def outages(self) -> Iterator[None]:
        """Turn a failure of an optional mirror into an outage instead of raising it."""
        began_s = self._clock_s()
        try:
            yield
        except Exception as error:
            if not self._may_be_away() or not self._mirror.is_outage(error):
                raise
            self._outage.begin(error, began_s)

    def _may_be_away(self) -> bool:
        made = self._pairing
        if made is None or made.required or self.required or not self.kept:
            return False
        return self._snapshots()[0].pairing == made  # otherwise the folder is only partly filled

    def away_error(self) -> StorageFailed:
        """Build the error for an operation that needs the mirror during an outage."""
        return self._outage.error()

    @contextmanager
    def explaining(self) -> Iterator[None]:
        """Translate differing or lost records into MirrorMismatch."""
        try:
            yield
        except RecordDiffers as found:
            self.check()  # a takeover would be the real cause
            reason = f"record {found.name} in {found.where} differs from the one on the other side"
            remedy = (
                "Find out which record belongs to the log, and move the other one (or its folder) "
                "away."
            )
            raise mismatch_error(*self._snapshots(), reason, remedy) from None
        except RecordsLost:
            raise older_mirror_error(*self._snapshots()) from None

    def close(self) -> None:
        """Close both sides. The next call reads and checks them again."""
        self._forget()
        try:
            self._local.close()
        finally:
            self._mirror.close()

    def _snapshots(self) -> tuple[Side, Side]:
        assert self._sides is not None, "start() comes first"
        return self._sides


def _follows(ours: Pairing, theirs: Pairing) -> bool:
    """Return whether `theirs` is a later pairing of the same log, or turns mirroring off."""
    return theirs.number > ours.number and theirs.pair in (ours.pair, "")


# ----------------------------------------------------------------------------
# The storage
#
#     create, required      mirror (exclusive: it decides), check the pairing, local
#     create, not required  local (exclusive: it decides), check the pairing, mirror, check again
#     delete                mirror, local
#     sync                  copy what either side lacks, before it is trusted


@known_arguments
class MirroredStorage(Storage):
    """Stores each record in two storages. `WindowLog(…, mirror=…)` creates one.

    A write returns when both sides have it, except during an outage of an optional replica. The
    constructor does no I/O. Errors of either side pass through. Not thread-safe.

    Args:
        local: The side on the driver's machine.
        mirror: The log's replica, which outlives that machine.
        required: If False, an outage of the replica is a MirrorAway warning instead of an error.
            Nothing is deleted until the replica has caught up. Default: True.
        clock_s: Returns the time in seconds. Default: `time.monotonic`.

    Raises:
        BadArgument: The two locations overlap.
        MirrorMismatch: The sides do not belong to the same log.
        MirrorNotAdopted: An optional replica is paired with another folder.
        Fenced: Another folder or replica has been adopted since.

    Example:
        >>> from windowlog.storage import LocalStorage
        >>> MirroredStorage(LocalStorage("log"), LocalStorage("far")).create("greeting", b"hello")
        >>> LocalStorage("far").read("greeting")
        b'hello'
    """

    def __init__(
        self,
        local: Storage,
        mirror: Storage,
        *,
        required: bool = True,
        clock_s: Callable[[], float] = time.monotonic,
    ) -> None:
        if _overlap(local.describe(), mirror.describe()):
            allowed = (
                "The log and its replica must not be the same folder or contain each other."
                " Pass a location on another disk or cluster"
            )
            raise BadArgument(argument="mirror", value=mirror.describe(), allowed=allowed)
        self.local: Storage = local
        self.mirror: Storage = MonitoredStorage(mirror)
        self.required = required
        self._sides = Storage.adapt(local), Storage.adapt(mirror)
        self._clock_s = clock_s
        self.pair = Pair(local, self.mirror, required, clock_s)
        self._path = ""
        self.pair.register("", self.local, self.mirror)
        self.folder = Storage.adapt(local).folder
        self.paths_on_driver = Storage.adapt(local).paths_on_driver

    def for_pipeline(self, pipeline: str) -> MirroredStorage | None:
        """Return a new pair if either side is a location that pipelines share."""
        local, mirror = (side.for_pipeline(pipeline) or side for side in self._sides)
        if (local, mirror) == self._sides:
            return None
        return MirroredStorage(local, mirror, required=self.required, clock_s=self._clock_s)

    def begin(self) -> None:
        """Pair and synchronize the sides before the first write. Idempotent."""
        self.pair.begin()

    def read(self, name: str) -> bytes:
        """Return the whole record, or raise RecordNotFound."""
        return self._deciding_side().read(name)

    def create(self, name: str, data: bytes) -> None:
        """Create a record, on both sides. RecordExists if the name is taken."""
        check_name(name)
        self.pair.begin()
        if self.pair.mirror_decides:
            self.mirror.create(name, data)
            # An unmounted mount point accepts records too. Check before the local write, or this
            # side would be ahead of the real mirror.
            self.pair.check()
            with self.pair.explaining():
                put_record(self.local, name, data)
        else:
            reachable = self.pair.reachable()
            self.local.create(name, data)
            if reachable:
                self._copy_to_mirror(name, data)
            self.pair.check()

    def _copy_to_mirror(self, name: str, data: bytes) -> None:
        # This driver may have been paused and replaced, and its record would then block the new
        # driver. But a new driver of the same folder sees the record locally, so in that case the
        # mirror must get it too.
        self.pair.check(elsewhere=True)
        if self.pair.away is None:
            with self.pair.explaining(), self.pair.outages():
                put_record(self.mirror, name, data)

    def list(self) -> list[str]:
        """Return the names of the records on the side that decides."""
        return self._deciding_side().list()

    def rename(self, source: str, target: str) -> None:
        """Move a record to a free name, on both sides. Not while the replica is away."""
        check_name(source)
        check_name(target)
        self.pair.begin()
        if not self.pair.reachable():
            raise self.pair.away_error()
        first, second = self._in_order()
        data = first.read(source)
        first.rename(source, target)
        with self.pair.explaining():
            put_record(second, target, data)
        second.delete(source)

    def delete(self, name: str, *, durable: bool = True) -> None:
        """Delete a record on both sides. In an outage, do nothing, or raise if `durable`."""
        check_name(name)
        self.pair.start()
        if self.pair.reachable():
            with self.pair.outages():
                self.mirror.delete(name, durable=durable)
        if self.pair.away is None:
            self.local.delete(name, durable=durable)
        elif durable:
            raise self.pair.away_error()

    def sync(self, name: str | None = None) -> None:
        """Make durable, and bring to both sides, what another process may have left half way."""
        levels = self.pair.kept and self.pair.reachable()
        if name is not None or not levels:
            self._deciding_side().sync(name)
        if levels and (name is None or not self._on_other_side(name)):
            self.pair.level(self._path)

    def within(self, folder: str) -> MirroredStorage:
        """The storage of a sub-folder, on both sides."""
        check_name(folder, "folder")
        inner = copy.copy(self)
        inner.local, inner.mirror = self.local.within(folder), self.mirror.within(folder)
        inner.folder = Storage.adapt(inner.local).folder
        inner._path = f"{self._path}/{folder}".lstrip("/")
        inner.pair.register(inner._path, inner.local, inner.mirror)
        return inner

    def describe(self) -> str:
        """Return the locations of both sides."""
        return f"{self.local.describe()} (replica {self.mirror.describe()})"

    def close(self) -> None:
        """Close both sides. The next call reads and checks them again."""
        self.pair.close()

    def _deciding_side(self) -> Storage:
        return self.mirror if self.pair.mirror_decides else self.local

    def _in_order(self) -> tuple[Storage, Storage]:
        decides = self.pair.mirror_decides
        return (self.mirror, self.local) if decides else (self.local, self.mirror)

    def _on_other_side(self, name: str) -> bool:
        """Does the other side have this record too, durably?"""
        try:
            with self.pair.outages():
                self._in_order()[1].sync(name)
        except RecordNotFound:
            return False
        return True


def _overlap(one: str, other: str) -> bool:
    """Return whether either location contains the other, following local symbolic links."""
    if one.startswith("/") and other.startswith("/"):
        one, other = os.path.realpath(one), os.path.realpath(other)
    one, other = f"{one.rstrip('/')}/", f"{other.rstrip('/')}/"
    return one.startswith(other) or other.startswith(one)


def pair_of(storage: object) -> Pair | None:
    """Return the Pair of a MirroredStorage, or of a proxy for one; None for any other storage."""
    mirrored = isinstance(Storage.adapt(storage).mirror, MonitoredStorage)
    return cast("MirroredStorage", storage).pair if mirrored else None
