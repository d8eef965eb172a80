"""The two sides of a mirrored log: which belong together, how they differ, how they are
synchronized.
"""

from __future__ import annotations

import socket
import uuid
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from enum import Enum
from typing import Any, TypeVar

from windowlog import codec, records
from windowlog.contracts import Storage
from windowlog.errors import (
    Fenced,
    KitError,
    MirrorAway,
    MirrorBack,
    MirrorMismatch,
    MirrorNotAdopted,
    MirrorUnnamed,
    PreviousFailure,
    RecordExists,
    RecordNotFound,
    RecordTorn,
    StorageFailed,
    StorageUnsuitable,
    pipeline_command,
    warn,
)
from windowlog.records import MEMORY_KIND as MEMORY
from windowlog.records import read_header
from windowlog.values import Json

# ----------------------------------------------------------------------------
# Which folder and which mirror are the two sides of one log: the records that say so.
#
#     pairings/000000000000.json   on the local side only: the folder's own id
#     pairings/000000000001.json   on both sides: the first pairing (the highest counts)
#
# A pairing is created exclusively on the mirror, and then copied to the local side: whoever creates
# the next one has taken over.

PAIRING_KIND = "pairing"
_FOLDER_KIND = "folder"
_FOLDER = records.record_name(0)


@dataclass(frozen=True, slots=True)
class Pairing:
    """From this moment on (`number`, counted from 1) `folder` and the mirror are log `pair`.

    `folder` is the id of the local folder whose driver made it: where the mirror is not `required`
    only that one may count windows alone. `local` and `mirror` say where, `host` on which machine,
    for messages. Without a `pair` the log has no mirror any more.
    """

    number: int
    pair: str
    folder: str
    required: bool
    local: str
    mirror: str
    host: str = field(default_factory=socket.gethostname)

    @property
    def place(self) -> str:
        """The folder, as a person finds it."""
        return f"{self.local} on {self.host}"

    def was_at(self, where: str) -> bool:
        """Was it made by a folder of this path, on this machine?"""
        return (self.local, self.host) == (where, socket.gethostname())

    def record(self) -> tuple[str, bytes]:
        """Its name and bytes."""
        body: dict[str, Json] = {
            "pair": self.pair,
            "folder": self.folder,
            "host": self.host,
            "required": self.required,
            "local": self.local,
            "mirror": self.mirror,
        }
        return records.record_name(self.number), codec.encode(PAIRING_KIND, self.number, body)


@dataclass(frozen=True, slots=True)
class Side:
    """What one side says: its newest pairing, its own id (a local one's), name and bytes of its
    newest header, and the highest number of a pairing there."""

    where: str
    pairing: Pairing | None
    folder: str | None = None
    header: tuple[str, bytes] | None = None
    number: int = 0

    def gave_up(self, theirs: Pairing) -> bool:
        """Has this folder been a log without a mirror since the mirror's pairing `theirs`?"""
        return self.pairing is None and self.number >= theirs.number

    def same_log(self, mirror: Side) -> bool:
        """Is the mirror one that this folder, which gave it up, had?"""
        theirs = mirror.pairing
        paired = theirs is not None and theirs.folder == self.folder
        return paired or self.header == mirror.header


def read_side(storage: Storage) -> Side:
    """Read one side. What is there is durable before it is believed."""
    pairings, headers = storage.within(records.PAIRINGS), storage.within(records.HEADERS)
    pairings.sync()
    folder = _folder_in(pairings) if _FOLDER in pairings.list() else None
    found = newest_pairing(pairings)
    number = found.number if found is not None else 0
    if found is not None and not found.pair:
        found = None
    first = max(records.attempts_by_record(headers.list()), default=None)
    header = None
    if first is not None:
        name = records.record_name(first)
        header = name, headers.read(name)
    return Side(storage.describe(), found, folder, header, number)


def newest_pairing(pairings: Storage) -> Pairing | None:
    """The pairing that counts in this folder, None if there is none."""
    number = max(records.attempts_by_record(pairings.list()), default=0)
    if not number:
        return None
    name = records.record_name(number)
    body: Any = codec.decode(pairings.read(name), kind=PAIRING_KIND, record_id=number, name=name)
    values = {
        name: body[name] for name in ("pair", "folder", "required", "local", "mirror", "host")
    }
    return Pairing(number, **values)


def folder_id(storage: Storage) -> str:
    """The id of a local folder, which gets one if it has none."""
    pairings = storage.within(records.PAIRINGS)
    data = codec.encode(_FOLDER_KIND, 0, {"folder": str(uuid.uuid4())})
    try:
        pairings.create(_FOLDER, data)
    except RecordExists:
        pairings.sync(_FOLDER)
    return _folder_in(pairings)


def give_up_mirror(storage: Storage) -> None:
    """From now on the log in `storage` has no mirror."""
    side = read_side(storage)
    name, data = Pairing(side.number + 1, "", "", False, side.where, "").record()
    storage.within(records.PAIRINGS).create(name, data)


def _folder_in(pairings: Storage) -> str:
    body: Any = codec.decode(pairings.read(_FOLDER), kind=_FOLDER_KIND, record_id=0, name=_FOLDER)
    return str(body["folder"])


# ----------------------------------------------------------------------------
# What the two sides of a log with a mirror are to each other. Pure but for `check_alone`.
#
# docs/mirror.md has the cases.

_MIRROR_COMMAND = pipeline_command("adopt", "--mirror")
_FOLDER_COMMAND = pipeline_command("adopt", "--folder")


class Meaning(Enum):
    """What two sides are to each other: both empty; a log that is to get a mirror; a folder that
    joins what the mirror has; a pair."""

    NEW = "new"
    FILL = "fill"
    JOIN = "join"
    KEPT = "kept"

    def said(self) -> str:
        """In words."""
        if self is Meaning.JOIN:
            return "the local folder is empty: the next start fills it from the mirror"
        if self is Meaning.FILL:
            return "the mirror is incomplete: the next start fills it from the local folder"
        return "level" if self is Meaning.KEPT else "not paired yet: the first window does it"


def judge_sides(local: Side, mirror: Side) -> Meaning:
    """What the two sides are to each other. MirrorMismatch or MirrorNotAdopted when they are not
    one log's."""
    if mirror.folder is not None and mirror.folder == local.folder:
        raise _one_place(local, mirror)
    if mirror.pairing is None:
        return _unpaired(local, mirror)
    ours, theirs = local.pairing, mirror.pairing
    if ours is not None and ours.pair != theirs.pair:
        raise _another_log(local, mirror, theirs)
    if ours is not None and ours.number > theirs.number:
        raise older_mirror_error(local, mirror)
    if local.gave_up(theirs):
        reason = "mirroring was turned off for this folder, and its log may have advanced since"
        remedy = "Remove mirror=, set it to an empty location, or bring this mirror up to date."
        raise mismatch_error(local, mirror, reason, remedy, fill=local.same_log(mirror))
    if theirs.folder == local.folder:
        return Meaning.KEPT
    if ours is not None and ours.number < theirs.number:
        reason = f"another folder, {theirs.place}, has taken over the log from the mirror"
        raise mismatch_error(local, mirror, reason, _move_away(local, theirs))
    if ours is None and local.header not in (None, mirror.header):
        reason = "the folder contains a different log than the mirror"
        raise mismatch_error(local, mirror, reason, _move_away(local, theirs))
    if not theirs.required:
        raise _not_adopted(local, mirror, theirs)
    return Meaning.KEPT if ours is not None else Meaning.JOIN


def _another_log(local: Side, mirror: Side, theirs: Pairing) -> MirrorMismatch:
    reason = f"the mirror belongs to another log, {theirs.place}, or was refilled from there"
    if theirs.was_at(local.where):
        reason = (
            "the mirror belongs to another log, or was refilled from another folder that had this"
            f" path ({theirs.place})"
        )
    remedy = f"Check mirror=. If the mirror was refilled, move {local.where} away and run again."
    return mismatch_error(local, mirror, reason, remedy)


def _unpaired(local: Side, mirror: Side) -> Meaning:
    if local.pairing is not None:
        reason = (
            "the mirror has no record of this log (it is empty, not mounted, or the wrong location)"
        )
        remedy = "Check mirror=. If the mirror is lost, fill a new one from this folder."
        raise mismatch_error(local, mirror, reason, remedy, fill=True)
    if mirror.header is None:
        return Meaning.NEW if local.header is None else Meaning.FILL
    if local.header is None:
        return Meaning.JOIN
    if local.header == mirror.header:
        return Meaning.FILL
    reason = "they contain two different logs"
    raise mismatch_error(local, mirror, reason, "Check mirror=. A new mirror must be empty.")


def _one_place(local: Side, mirror: Side) -> MirrorMismatch:
    """An id is made in the folder itself, and never copied to a mirror."""
    reason = (
        "the mirror has this folder's own id, so it is either the same location under another "
        "name (a second mount or host name), which is no backup, or a copy of the folder"
    )
    record = f"{records.PAIRINGS}/{records.record_name(0)}"
    remedy = (
        f"Set mirror= to another location. To use a copy as the mirror, remove {record} from the "
        "copy."
    )
    return mismatch_error(local, mirror, reason, remedy)


def _move_away(local: Side, theirs: Pairing) -> str:
    then = "" if theirs.required else f" and run `{_FOLDER_COMMAND}`"
    return (
        f"To continue here, move {local.where} away{then}. Otherwise start the job in the folder "
        "that has the log now."
    )


def mismatch_error(
    local: Side, mirror: Side, reason: str, remedy: str, *, fill: bool = False
) -> MirrorMismatch:
    """The error; `fill`: with the command that fills the mirror from the folder."""
    fills = ("Copy this folder's records to the mirror", _MIRROR_COMMAND)
    return MirrorMismatch(
        where=local.where,
        mirror=mirror.where,
        reason=reason,
        remedy=remedy,
        choices=[fills] if fill else [],
    )


def older_mirror_error(local: Side, mirror: Side) -> MirrorMismatch:
    """The error for a mirror that lacks what it had."""
    reason = (
        "the mirror lacks records that were written to it (it is an older copy, or has lost them)"
    )
    remedy = "Restore the newest copy of the mirror, or refill it from this folder."
    return mismatch_error(local, mirror, reason, remedy, fill=True)


def _not_adopted(local: Side, mirror: Side, theirs: Pairing) -> MirrorNotAdopted:
    there = f"If that folder is intact, start the job there ({theirs.place})"
    lost = "If that folder is lost, continue from the mirror in this one"
    owner, empty = theirs.place, local.header is None
    now = f"{local.where} is a different folder{', and is empty' if empty else ''}"
    if theirs.was_at(local.where):
        owner = f"that was at {theirs.place}"
        now = f"that path now {'is empty' if empty else 'contains a different folder'}"
        there = "If that folder was moved or is not mounted, put it back and run again"
    return MirrorNotAdopted(
        mirror=mirror.where,
        owner=owner,
        now=now,
        choices=[(there, ""), (lost, _FOLDER_COMMAND)],
    )


def taken_over_error(local: Side, mirror: Side, evidence: str) -> Fenced:
    """The error for a driver whose pairing is not the newest any more."""
    pipeline = local.where
    header = mirror.header or local.header
    number = records.parse_record_name(header[0]) if header is not None else None
    if header is not None and number is not None:
        pipeline = read_header(header[1], number[0]).pipeline
    return Fenced(pipeline=pipeline, evidence=evidence)


def check_alone(storage: Storage) -> None:
    """MirrorUnnamed if `storage`, opened as a log without a mirror, is one side of a pair."""
    if getattr(storage, "mirror", None) is not None:
        return
    found = newest_pairing(storage.within(records.PAIRINGS))
    if found is not None and found.pair:
        named = f"Pass both sides: WindowLog({found.local!r}, mirror={found.mirror!r})"
        given_up = "Turn mirroring off and continue with this side only"
        raise MirrorUnnamed(
            where=storage.describe(),
            sides=f"{found.local} and {found.mirror}",
            choices=[(named, ""), (given_up, _MIRROR_COMMAND)],
        )


# ----------------------------------------------------------------------------
# The id of a log's local folder, which its mirror has not.

_NAME = records.record_name(0)


def own_id(local: Storage, mirror: Storage, before: Side) -> str:
    """The folder's id; made, if it had none `before`: one that it had was judged. MirrorMismatch if
    the mirror has got it, too: then both are one place, and nothing is left behind there."""
    found = folder_id(local)
    if before.folder is None and _NAME in mirror.within(records.PAIRINGS).list():
        theirs = read_side(mirror)
        if theirs.folder == found:
            local.within(records.PAIRINGS).delete(_NAME)
            judge_sides(replace(before, folder=found), theirs)
    return found


# ----------------------------------------------------------------------------
# FarStorage: a storage that remembers which error was its own, so that an outage of the mirror is
# never taken for a fault of this machine's disk.

_Result = TypeVar("_Result")


class FarStorage:
    """Any storage; obeys `Storage` as that does. `outage(error)` says whether an error is an outage
    of it: it does not answer, is full, does not let us in, or failed before."""

    def __init__(self, inner: Storage, errors: list[Exception] | None = None) -> None:
        self._inner = inner
        # Shared by all sub-folders; the last one only.
        self._errors: list[Exception] = [] if errors is None else errors

    def outage(self, error: Exception) -> bool:
        """Is it the last one of this storage, and not what a verb may say?"""
        return error in self._errors

    @property
    def folder(self) -> str:
        """The storage's inside, if that has one."""
        return str(self._inner.folder)  # type: ignore[attr-defined]

    def read(self, name: str) -> bytes:
        """As the storage inside."""
        return self._call(lambda: self._inner.read(name))

    def create(self, name: str, data: bytes) -> None:
        """As the storage inside."""
        self._call(lambda: self._inner.create(name, data))

    def list(self) -> list[str]:
        """As the storage inside."""
        return self._call(self._inner.list)

    def rename(self, source: str, target: str) -> None:
        """As the storage inside."""
        self._call(lambda: self._inner.rename(source, target))

    def delete(self, name: str, *, durable: bool = True) -> None:
        """As the storage inside."""
        self._call(lambda: self._inner.delete(name, durable=durable))

    def sync(self, name: str | None = None) -> None:
        """As the storage inside."""
        self._call(lambda: self._inner.sync(name))

    def within(self, folder: str) -> FarStorage:
        """The sub-folder, with the same memory."""
        return FarStorage(self._inner.within(folder), self._errors)

    def describe(self) -> str:
        """As the storage inside."""
        return self._inner.describe()

    def close(self) -> None:
        """As the storage inside; what went wrong before is forgotten."""
        self._errors.clear()
        self._inner.close()

    def _call(self, verb: Callable[[], _Result]) -> _Result:
        try:
            return verb()
        except Exception as error:
            if _is_outage(error):
                self._errors[:] = [error]
            raise


def _is_outage(error: Exception) -> bool:
    if isinstance(error, KitError):
        return isinstance(error, StorageFailed | StorageUnsuitable | PreviousFailure)
    return isinstance(error, OSError)


# ----------------------------------------------------------------------------
# Absence: the time that a mirror is away, and what is said about it.

# A mirror that is away is asked again after a while, and ten times as long as that took: an outage
# then costs a tenth of the time at most.
RETRY_S = 60.0
RETRY_SHARE = 10


class Absence:
    """Whether the mirror is asked: `why` says why it is not, None while it is. `local` and `mirror`
    say where they are, `clock_s` the time in seconds."""

    def __init__(self, local: str, mirror: str, clock_s: Callable[[], float]) -> None:
        self.why: str | None = None
        self._local = local
        self._mirror = mirror
        self._clock_s = clock_s
        self._retry_s = 0.0

    def begin(self, error: Exception, began_s: float) -> None:
        """It failed with this error; the question was put at `began_s`. Said once."""
        new, self.why = self.why is None, _reason(error)
        now_s = self._clock_s()
        self._retry_s = now_s + max(RETRY_S, RETRY_SHARE * (now_s - began_s))
        if new:
            text = (
                f"the mirror {self._mirror} is unavailable: windows are logged only in "
                f"{self._local} until it is back ({self.why})"
            )
            warn(MirrorAway(text))

    def due(self) -> bool:
        """Is it away, and to be asked again by now?"""
        return self.why is not None and self._clock_s() >= self._retry_s

    def end(self) -> None:
        """It is back, and level."""
        warn(MirrorBack(f"the mirror {self._mirror} is back and in sync"))

    def error(self) -> StorageFailed:
        """For what cannot be done meanwhile."""
        reason = f"the mirror is unavailable ({self.why})"
        return StorageFailed(where=self._mirror, reason=reason, remedy="Try again when it is back.")


def _reason(error: Exception) -> str:
    """Why it is away; not what an error says of runs that stop: this one goes on."""
    if isinstance(error, StorageFailed):
        return f"{error.values.get('where')}: {error.values.get('reason')}"
    return str(error).splitlines()[0] if str(error) else type(error).__name__


# ----------------------------------------------------------------------------
# Bringing one folder of a log and of its mirror level: every record on both sides, none changed.
#
# What one side deleted may come back from the other. That harms nobody: what the log lets go of is
# below a mark, or older than what counts, and the name of its record is never used for another one.
#
# Below inputs/ a name may be used anew: `adopt` and `reset` let go of what an input remembered past
# the log's newest window, and a later window of that number has another memory. Where the mirror
# decides, the local side therefore has there what the mirror has, and nothing else. That loses
# nothing that counts: each of these records was on the mirror first, so what is not on it now has
# been let go of; and a mirror that lost it, with the pairing, the headers or the newest window, is
# refused before.

# Who reads while records arrive finds each with what it needs: notes before plans, what lets go of
# plans after them. The header last: without it a mirror that is being filled is not believed.
_ORDER = (records.SKIPS, records.ADOPTIONS, records.WINDOWS, records.INPUTS, records.MARKS)
# The folders that every log has, in that order.
FIXED = (*(path for path in _ORDER if path != records.INPUTS), records.HEADERS)
# Their newest record is never deleted.
_ENDS = (records.HEADERS, records.WINDOWS)


class Differs(Exception):
    """Record `name` has other bytes on the other side, in `where`."""

    def __init__(self, name: str, where: str) -> None:
        super().__init__(name, where)
        self.name = name
        self.where = where


class Lacks(Exception):
    """The side that decides lacks `name`, which the other one has, and which comes after all that
    it has: it has lost records."""

    def __init__(self, name: str) -> None:
        super().__init__(name)
        self.name = name


def put_record(storage: Storage, name: str, data: bytes) -> None:
    """Let `storage` have the record, durably: created now, or there already. Differs."""
    try:
        storage.create(name, data)
    except RecordExists:
        with suppress(RecordNotFound):  # it has been let go of meanwhile
            if storage.read(name) != data:
                raise Differs(name, storage.describe()) from None
            storage.sync(name)


class FolderPairs:
    """The folders of a log, each on both sides. Touches nothing but in `level`."""

    def __init__(self, local: Storage, mirror: Storage) -> None:
        # Those of every log; those of inputs are told of by `know`.
        self._sides: dict[str, tuple[Storage, Storage]] = {
            path: (local.within(path), mirror.within(path)) for path in FIXED
        }

    def know(self, path: str, local: Storage, mirror: Storage) -> None:
        """`path` is a folder of this log."""
        self._sides.setdefault(path, (local, mirror))

    def known(self) -> list[str]:
        """All of them, in the order in which records come."""
        return sorted(self._sides, key=_rank)

    def level(
        self, paths: Sequence[str], *, mirror_decides: bool, check: Callable[[], None]
    ) -> None:
        """Bring these folders level, in this order: Differs and Lacks before the first change, and
        before that `check`, too, which says whether the mirror is still the one that was meant."""
        found = []
        for path in paths:
            local, mirror = self._sides[path]
            ours, theirs = _listed(local, mirror)
            stale = _stale(path, local, mirror, ours, theirs) if mirror_decides else set()
            _compare_newest(local, mirror, (ours & theirs) - stale)
            found.append((path, ours, theirs, stale))
        if any(stale or ours != theirs for _, ours, theirs, stale in found):
            check()
        for path, ours, theirs, stale in found:
            local, mirror = self._sides[path]
            for name in sorted(stale):
                local.delete(name, durable=False)
            _copy(mirror, local, theirs - (ours - stale))
            if not mirror_decides:
                _copy(local, mirror, ours - theirs)


def _stale(
    path: str, local: Storage, mirror: Storage, ours: set[str], theirs: set[str]
) -> set[str]:
    """What the local side lets go of, where the mirror decides. Lacks, where that has lost the
    newest record of a folder whose newest record is never deleted."""
    if path.startswith(f"{records.INPUTS}/"):
        return (ours - theirs) | _outdated(local, mirror, ours & theirs)
    beyond = [name for name in sorted(ours - theirs) if name > max(theirs, default="")]
    if beyond and path in _ENDS:
        raise Lacks(beyond[0])
    # What lies above the mirror's oldest is no purge of its: left alone, for a person to use.
    return {name for name in ours - theirs if name < min(theirs, default="")}


def _outdated(local: Storage, mirror: Storage, both: set[str]) -> set[str]:
    """Whose name has been used anew. A record that is damaged on the mirror is not what counts."""
    found = set()
    for name in both:
        with suppress(RecordNotFound, RecordTorn):
            theirs = mirror.read(name)
            if local.read(name) != theirs:
                version = (records.parse_record_name(name) or (0,))[0]
                codec.unframe(theirs, kind=MEMORY, record_id=version, name=name)
                found.add(name)
    return found


def _listed(local: Storage, mirror: Storage) -> tuple[set[str], set[str]]:
    """The local side first: where the mirror goes first, what is listed here is on it by then."""
    local.sync()
    ours = set(local.list())
    mirror.sync()
    return ours, set(mirror.list())


def _compare_newest(local: Storage, mirror: Storage, both: set[str]) -> None:
    """Each plan holds the digest of the one before it: where the newest are equal, all are."""
    if both:
        name = max(both)
        with suppress(RecordNotFound):
            if local.read(name) != mirror.read(name):
                raise Differs(name, mirror.describe())


def _copy(source: Storage, target: Storage, names: set[str]) -> None:
    for name in sorted(names):
        with suppress(RecordNotFound):
            put_record(target, name, source.read(name))


def _rank(path: str) -> tuple[int, str]:
    """When the folder `path` comes, of all folders of a log that are brought level."""
    first = path.split("/")[0]
    if first == records.HEADERS:
        return len(_ORDER) + 1, path
    return (_ORDER.index(first) if first in _ORDER else len(_ORDER)), path
