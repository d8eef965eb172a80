"""MirroredStorage: the records of a log on two sides, a local one and its mirror."""

from __future__ import annotations

import copy
import os
import time
import uuid
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace

from windowlog import records
from windowlog.contracts import Storage
from windowlog.errors import BadArgument, RecordNotFound, StorageFailed
from windowlog.records import check_name, create_exclusively
from windowlog.storage.mirror_sides import (
    FIXED,
    Absence,
    Differs,
    FarStorage,
    FolderPairs,
    Lacks,
    Meaning,
    Pairing,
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

# ----------------------------------------------------------------------------
# Pair: the two sides of one log as a driver finds and changes them, for all its folders at once.
#
#     start    look at both sides and judge; nothing is changed
#     begin    the first change: a pairing, if there is none or another is wanted; both sides level
#     check    after each creation: is our pairing still the newest one?
#
# docs/mirror.md has the cases, windowlog/judging.py the judgement.

# Of several drivers that make the first pairing at once, one does; the others look again.
RACES_MAX = 5


class Pair:
    """What the storages of all folders of one mirrored log share. Use from one thread. Made by
    MirroredStorage."""

    def __init__(
        self, local: Storage, mirror: FarStorage, required: bool, clock_s: Callable[[], float]
    ) -> None:
        self._local = local
        self._mirror = mirror
        self._required = required
        self._clock_s = clock_s
        self._folders = FolderPairs(local, mirror)
        self._forget()

    def _forget(self) -> None:
        self._absence = Absence(self._local.describe(), self._mirror.describe(), self._clock_s)
        self._sides: tuple[Side, Side] | None = None
        self._meaning = Meaning.NEW
        # The one that says who decides, and the one that is to be the newest on the mirror: while a
        # new one is made these are two.
        self._pairing: Pairing | None = None
        self._newest: Pairing | None = None
        self._begun = False

    def know(self, path: str, local: Storage, mirror: Storage) -> None:
        """`path` is a folder of this log. Touches nothing."""
        self._folders.know(path, local, mirror)

    @property
    def away(self) -> str | None:
        """Why the mirror is not asked; None while it is."""
        return self._absence.why

    @property
    def mirror_decides(self) -> bool:
        """Which side is believed, and goes first."""
        self.start()
        if self._meaning is Meaning.KEPT and self._pairing is not None:
            return self._pairing.required
        return self._meaning is Meaning.JOIN or (self._meaning is Meaning.NEW and self._required)

    @property
    def kept(self) -> bool:
        """Are these two sides a pair already?"""
        self.start()
        return self._meaning is Meaning.KEPT

    def standing(self) -> str:
        """How the two sides are to each other, in words."""
        if not self.kept:
            return self._meaning.said()
        return f"away ({self.away})" if self.away is not None else "level"

    def start(self) -> None:
        """Look at both sides, unless that is done. MirrorMismatch, MirrorNotAdopted, or the
        mirror's error when it is away and may not be."""
        if self._sides is not None:
            return
        local = read_side(self._local)
        began_s = self._clock_s()
        try:
            mirror = read_side(self._mirror)
        except Exception as error:
            if not self._mirror.outage(error) or not self._may_go_alone(local):
                raise
            unseen = Side(self._mirror.describe(), local.pairing, number=local.number)
            self._judged(Meaning.KEPT, local, unseen)
            self._absence.begin(error, began_s)
            return
        self._judged(judge_sides(local, mirror), local, mirror)
        try:
            if self.kept:
                # Marks are read without a sync, and what they let go of must have been offered
                # before.
                self.level(*FIXED)
        except BaseException:
            self._sides = None
            raise

    def _judged(self, meaning: Meaning, local: Side, mirror: Side) -> None:
        self._sides, self._meaning = (local, mirror), meaning
        self._pairing = self._newest = mirror.pairing

    def _may_go_alone(self, local: Side) -> bool:
        pairing = local.pairing
        if self._required or pairing is None or pairing.required:
            return False
        return pairing.folder == local.folder

    def begin(self) -> None:
        """Make the pairing that is wanted, unless that is done, and bring both sides level. Fenced
        when others are faster again and again."""
        self.start()
        for _ in range(RACES_MAX):
            if self._begun or self.away is not None or self._settled():
                self._begun = True
                return
            self._sides = None
            self.start()
            if self.kept:
                # What was read before was read of one side, by another judgement.
                self.level_all()
        raise taken_over_error(*self._seen(), "it keeps pairing this log's folder and mirror")

    def _settled(self) -> bool:
        made = self._pairing
        if made is not None and made.required == self._required:
            # A folder that joins, or a driver that died before it had copied the mirror's record.
            if self._seen()[0].pairing != made:
                folder_id(self._local)
                self.level_all()
                self._keep(made)
            return True
        if self._meaning in (Meaning.FILL, Meaning.KEPT):
            self.level_all()
        return self._pair(made.pair if made is not None else str(uuid.uuid4()))

    def _pair(self, pair: str) -> bool:
        """Make the next pairing, under our folder's id. False if another driver was faster."""
        local, mirror = self._seen()
        made = Pairing(
            number=1 + max(local.number, mirror.number),
            pair=pair,
            folder=own_id(self._local, self._mirror, local),
            required=self._required,
            local=local.where,
            mirror=mirror.where,
        )
        name, data = made.record()
        if not create_exclusively(self._mirror.within(records.PAIRINGS), name, data):
            return False
        self._newest = made
        if self._meaning is not Meaning.NEW:
            # What others created until then is there by now; what comes later finds our pairing.
            self.level_all()
        self._keep(made)
        return True

    def _keep(self, made: Pairing) -> None:
        """Copy the pairing, once all else is here: a folder that has it may go alone."""
        name, data = made.record()
        with self.explaining():
            put_record(self._local.within(records.PAIRINGS), name, data)
        local, mirror = self._seen()
        self._sides = replace(local, pairing=made, number=made.number), mirror
        self._pairing, self._newest, self._meaning = made, made, Meaning.KEPT

    def take_over(self) -> None:
        """`adopt --folder`: this folder is the log's from now on, and goes on from the mirror."""
        self._judged(Meaning.JOIN, *self.sides())
        self._adopt()

    def refill(self) -> None:
        """`adopt --mirror`: the mirror gets what this folder has."""
        self._judged(Meaning.FILL, *self.sides())
        self.level_all()
        self._adopt()

    def _adopt(self) -> None:
        made = self._pairing
        if not self._pair(made.pair if made is not None else str(uuid.uuid4())):
            raise taken_over_error(*self._seen(), "it created a pairing at the same time")
        self._begun = True

    def sides(self) -> tuple[Side, Side]:
        """What local side and mirror say, read now and not judged."""
        return read_side(self._local), read_side(self._mirror)

    def level_all(self) -> None:
        """Bring every known folder level, as `level`."""
        self.level(*self._folders.known())

    def level(self, *paths: str) -> None:
        """Bring these folders level, by the word of the side that decides."""
        with self.explaining(), self.outages():
            if self.away is None:
                decides = self.mirror_decides
                self._folders.level(paths, mirror_decides=decides, check=self._compare)

    def check(self, *, elsewhere: bool = False) -> None:
        """Fenced if there is a newer pairing than ours (`elsewhere`: one of another folder);
        MirrorMismatch if ours is gone, or another log's is in its place."""
        with self.outages():
            if self.away is None:
                self._compare(elsewhere=elsewhere)

    def _compare(self, *, elsewhere: bool = False) -> None:
        """The pairing itself, not its number: those of two logs may have the same."""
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
                f"pairing {theirs.number} of folder and mirror has replaced this driver's pairing "
                f"{known}"
            )
            raise taken_over_error(*self._seen(), evidence)
        local, mirror = self.sides()
        judge_sides(local, mirror)
        raise older_mirror_error(local, mirror)

    def reachable(self) -> bool:
        """Is the mirror to be asked? One that was away, and is due, is looked at, and brought
        level."""
        if self._absence.due():
            with self.outages():
                self._mirror.close()
                self._compare()
                self._absence.why = None
                self.level_all()
            if self.away is None:
                self._absence.end()
        return self.away is None

    @contextmanager
    def outages(self) -> Iterator[None]:
        """What the mirror's own errors end, where it is not required: from then on it is away."""
        began_s = self._clock_s()
        try:
            yield
        except Exception as error:
            if not self._may_be_away() or not self._mirror.outage(error):
                raise
            self._absence.begin(error, began_s)

    def _may_be_away(self) -> bool:
        made = self._pairing
        if made is None or made.required or self._required or not self.kept:
            return False
        return self._seen()[0].pairing == made  # else it was not filled to the end

    def away_error(self) -> StorageFailed:
        """For what cannot be done while the mirror is away."""
        return self._absence.error()

    @contextmanager
    def explaining(self) -> Iterator[None]:
        """Records that differ or are lacking, as errors that a person can act on."""
        try:
            yield
        except Differs as found:
            self.check()  # where somebody has taken over, that is why
            reason = f"record {found.name} in {found.where} differs from its copy on the other side"
            remedy = (
                "Find out which copy belongs to the log, and move the other one (or its folder) "
                "away."
            )
            raise mismatch_error(*self._seen(), reason, remedy) from None
        except Lacks:
            raise older_mirror_error(*self._seen()) from None

    def close(self) -> None:
        """Let go of both sides. What is called next is a new start."""
        self._forget()
        try:
            self._local.close()
        finally:
            self._mirror.close()

    def _seen(self) -> tuple[Side, Side]:
        assert self._sides is not None, "start() comes first"
        return self._sides


def _follows(ours: Pairing, theirs: Pairing) -> bool:
    """Is it a later one of the same log, or the end of it?"""
    return theirs.number > ours.number and theirs.pair in (ours.pair, "")


# ----------------------------------------------------------------------------
# MirroredStorage: the records of a log on two sides, a local one and its mirror.
#
#     create, required      mirror (exclusive: it decides), look at the pairings, local
#     create, not required  local (exclusive: it decides), look at the pairings, mirror, look again
#     delete                mirror, local
#     sync                  what one side lacks is brought from the other, before it is believed
#
# A verb returns when both sides have its effect, or, where the mirror is not required and away, the
# local one. docs/mirror.md has the cases; `Pair` what all folders of a log share.


class MirroredStorage:
    """Records in `local` and in `mirror`, any two storages. Obeys `Storage`; use from one thread.

    `required`: every record that counts is on both sides, and while the mirror is away nothing
    goes on. Not required: it goes on in `local`, with a warning (MirrorAway); nothing is deleted
    then, and what the mirror lacks it gets when it is back. Touches nothing on construction. Raises
    what the two raise, MirrorMismatch and MirrorNotAdopted when they are not one log's, and Fenced
    when another folder or mirror has been adopted since.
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
                "The log and its mirror must not be the same folder or contain each other. Pass a"
                " location on another disk or cluster"
            )
            raise BadArgument(argument="mirror", value=mirror.describe(), allowed=allowed)
        self.local: Storage = local
        self.mirror: Storage = FarStorage(mirror)
        self.required = required
        self.pair = Pair(local, self.mirror, required, clock_s)
        self._path = ""
        self.pair.know("", self.local, self.mirror)

    @property
    def folder(self) -> str:
        """The local side's, if that has one."""
        return str(self.local.folder)  # type: ignore[attr-defined]

    def begin(self) -> None:
        """Before the first change: both sides level, and known to be one log's. Repeatable."""
        self.pair.begin()

    def read(self, name: str) -> bytes:
        """All bytes of a record. RecordNotFound if there is none."""
        return self._believed().read(name)

    def create(self, name: str, data: bytes) -> None:
        """Create a record, on both sides. RecordExists if the name is taken."""
        check_name(name)
        self.pair.begin()
        if self.pair.mirror_decides:
            self.mirror.create(name, data)
            # A mount point that nothing is mounted on takes records too: nothing of them is to be
            # here, or this side is ahead when the mirror is back.
            self.pair.check()
            with self.pair.explaining():
                put_record(self.local, name, data)
        else:
            reachable = self.pair.reachable()
            self.local.create(name, data)
            if reachable:
                self._offer(name, data)
            self.pair.check()

    def _offer(self, name: str, data: bytes) -> None:
        # A driver that was paused since may have been replaced: what it puts on the mirror then is
        # in the way of the one that goes on. If that one is here, it finds this record here, and
        # must find it there.
        self.pair.check(elsewhere=True)
        if self.pair.away is None:
            with self.pair.explaining(), self.pair.outages():
                put_record(self.mirror, name, data)

    def list(self) -> list[str]:
        """Names of the records, of the side that decides."""
        return self._believed().list()

    def rename(self, source: str, target: str) -> None:
        """Move a record to a free name, on both sides. Not while the mirror is away."""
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
        """Remove a record from both sides. While the mirror is away: not at all, and an error if
        it was to be durable."""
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
            self._believed().sync(name)
        if levels and (name is None or not self._follows(name)):
            self.pair.level(self._path)

    def within(self, folder: str) -> MirroredStorage:
        """The storage of a sub-folder, on both sides."""
        check_name(folder, "folder")
        inner = copy.copy(self)
        inner.local, inner.mirror = self.local.within(folder), self.mirror.within(folder)
        inner._path = f"{self._path}/{folder}".lstrip("/")
        inner.pair.know(inner._path, inner.local, inner.mirror)
        return inner

    def describe(self) -> str:
        """Both sides."""
        return f"{self.local.describe()} (mirror {self.mirror.describe()})"

    def close(self) -> None:
        """Let go of both sides. What is called next is a new start: it looks at both anew."""
        self.pair.close()

    def _believed(self) -> Storage:
        return self.mirror if self.pair.mirror_decides else self.local

    def _in_order(self) -> tuple[Storage, Storage]:
        decides = self.pair.mirror_decides
        return (self.mirror, self.local) if decides else (self.local, self.mirror)

    def _follows(self, name: str) -> bool:
        """Does the other side have this record too, durably?"""
        try:
            with self.pair.outages():
                self._in_order()[1].sync(name)
        except RecordNotFound:
            return False
        return True


def _overlap(one: str, other: str) -> bool:
    """Is one of two places the other, or in it? A folder of this machine may be reached by links,
    too."""
    if one.startswith("/") and other.startswith("/"):
        one, other = os.path.realpath(one), os.path.realpath(other)
    one, other = f"{one.rstrip('/')}/", f"{other.rstrip('/')}/"
    return one.startswith(other) or other.startswith(one)


def pair_of(storage: object) -> Pair | None:
    """What the two sides of this storage share; None if it has one side only. A storage that
    another stands in front of is meant, too."""
    pair = getattr(storage, "pair", None)
    return pair if isinstance(pair, Pair) else None
