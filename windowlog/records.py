"""The records of a log beside its plans: names, header, low-water mark, notes, memories,
checkpoints.
"""

from __future__ import annotations

import re
import uuid
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import asdict, astuple, dataclass, field, replace
from datetime import UTC, datetime
from typing import Any
from uuid import uuid4

from windowed_base.contracts import Checkpoint, Memory, Storage
from windowed_base.messages.errors import (
    BadArgument,
    Fenced,
    LogUnusable,
    RecordExists,
    RecordNotFound,
    RecordTorn,
)
from windowed_base.model import codec
from windowed_base.model.codec import format_time
from windowed_base.model.expiry import StateClock
from windowed_base.model.values import Json, Skip
from windowed_base.model.wiring import Adoption, Header, InputIdentity

# ----------------------------------------------------------------------------
# Record names
#
# A numbered record is `000000000042.json`. A later attempt after a torn one, and each skip of a
# window, is `000000000042.1.json`, `000000000042.2.json` and so on.
#
# Data staged for a window has a name that is unique to its attempt: `000000000042.RUN.TOKEN`.

HEADERS = "headers"
WINDOWS = "windows"
MARKS = "marks"
SKIPS = "skips"
ADOPTIONS = "adoptions"
INPUTS = "inputs"
PAIRINGS = "pairings"
ROWS = "rows"
DECISIONS = "decisions"
REDOS = "redos"
EXPIRY = "expiry"

# Twelve digits keep a listing in order for 10**12 windows: one each millisecond for thirty years.
# More are accepted.
_NUMBERED = re.compile(r"(\d{12,18})(?:\.([1-9]\d{0,8}))?\.json")
_STAGED = re.compile(r"(\d{12,18})\.([\w-]{1,64})\.([0-9a-f]{32})")


def record_name(record_id: int, attempt: int = 0) -> str:
    """The name of attempt `attempt` at record `record_id`."""
    return f"{record_id:012d}.json" if attempt == 0 else f"{record_id:012d}.{attempt}.json"


def parse_record_name(name: str) -> tuple[int, int] | None:
    """(record id, attempt), or None for a name that is not one of ours."""
    match = _NUMBERED.fullmatch(name)
    if match is None:
        return None
    key = int(match[1]), int(match[2] or 0)
    # Each record has exactly one name, so reject other spellings such as an extra leading zero.
    return key if record_name(*key) == name else None


def attempts_by_record(names: Iterable[str]) -> dict[int, list[int]]:
    """Record id -> its attempts, ascending, for all names that are ours."""
    found: dict[int, list[int]] = {}
    for name in names:
        key = parse_record_name(name)
        if key is not None:
            found.setdefault(key[0], []).append(key[1])
    return {record_id: sorted(found[record_id]) for record_id in sorted(found)}


def staged_name(window_id: int, run_id: str, token: str) -> str:
    """The name of one attempt of one run at one window."""
    return f"{window_id:012d}.{run_id}.{token}"


def new_staged_name(window_id: int, run_id: str) -> str:
    """Return a name that no other attempt at this window has."""
    return staged_name(window_id, run_id, uuid4().hex)


def staged_window(name: str) -> int | None:
    """The window that was staged under this name; None if it is not one of ours."""
    match = _STAGED.fullmatch(name)
    return int(match[1]) if match else None


def removable_names(names: Iterable[str], kept: Iterable[str], floor: int) -> list[str]:
    """Return the staged names of windows before `floor` that are not in `kept`.

    Later ones may belong to another running driver.
    """
    spared = set(kept)
    return [
        name
        for name in names
        if (window_id := staged_window(name)) is not None
        and window_id < floor
        and name not in spared
    ]


def check_name(name: object, argument: str = "name") -> None:
    """Raise BadArgument unless `name` is a single path component, for a record or a sub-folder.

    A leading dot is kept for a storage's own unfinished creations: no record looks like one.
    """
    if not isinstance(name, str) or not name or name[0] == "." or "/" in name or "\0" in name:
        raise BadArgument(
            argument=argument,
            value=name,
            allowed="Pass a single path component that does not begin with a dot",
        )


# ----------------------------------------------------------------------------
# Creating records while other drivers run


def create_exclusively(storage: Storage, name: str, data: bytes) -> bool:
    """Create a record that only one driver may own. Return False if another driver owns it.

    An existing record with the same bytes is ours, because the bytes contain the run id. That
    happens when a response was lost and the request was retried.
    """
    try:
        storage.create(name, data)
    except RecordExists:
        try:
            if storage.read(name) != data:
                return False
            storage.sync(name)  # the reply that was lost may have been an error
        except RecordNotFound:
            return False  # its owner has purged it meanwhile
    return True


def create_once(storage: Storage, name: str, data: bytes) -> bool:
    """Create a record that is the same for every driver. Return False if it already existed."""
    try:
        storage.create(name, data)
    except RecordExists:
        # Another driver's may not be durable yet; if it is gone by now, a higher one is.
        with suppress(RecordNotFound):
            storage.sync(name)
        return False
    return True


# ----------------------------------------------------------------------------
# The header

HEADER_KIND = "header"
# The remedy for a missing or damaged header.
NO_HEADER = (
    "Restore the folder headers/ from a backup. Without a backup, `python -m windowed adopt "
    "PIPELINE --log --from INPUT=beginning` (or =end) starts a new log after the last window that"
    " the sinks hold. It changes nothing until --apply is added."
)


def new_header(
    pipeline: str, run_id: str, first: int, positions: Mapping[str, Json]
) -> tuple[Header, bytes]:
    """Return a header with a new log id, and its bytes. Stores nothing."""
    log_id = str(uuid.uuid4())
    body: dict[str, Json] = {
        "log": log_id,
        "pipeline": pipeline,
        "positions": dict(positions),
        "run": run_id,
        "created_at": format_time(datetime.now(UTC)),
    }
    data = codec.encode(HEADER_KIND, first, body)
    header = Header(log_id, pipeline, first, positions, codec.digest(data), exists=False)
    return header, data


def read_header(data: bytes, first: int) -> Header:
    """Decode a header, or raise RecordTorn or NewerFormat."""
    body = codec.decode(data, kind=HEADER_KIND, record_id=first, name=record_name(first))
    return Header(
        log_id=body["log"],
        pipeline=body["pipeline"],
        first=first,
        positions=body["positions"],
        digest=codec.digest(data),
        exists=True,
    )


def stored_header(headers: Storage, first: int, where: str) -> Header:
    """The header in this folder of the log at `where`. LogUnusable if it is damaged."""
    name = record_name(first)
    # It may have been created after the listing was made durable.
    headers.sync(name)
    try:
        return read_header(headers.read(name), first)
    except RecordTorn as torn:
        raise LogUnusable(where=where, reason=torn, remedy=NO_HEADER) from torn


# ----------------------------------------------------------------------------
# The low-water mark

MARK_KIND = "mark"


class Marks:
    """The low-water marks of a log (I8). A new one replaces the old, so listings stay small."""

    def __init__(self, storage: Storage) -> None:
        self._storage = storage

    def newest(self, first: int) -> int:
        """Return the current mark, at least `first`, which hides an earlier log's leftovers."""
        return max([first, *attempts_by_record(self._storage.list())])

    def sync(self) -> None:
        """Make the marks durable, in case their writer died before doing so."""
        self._storage.sync()

    def create(self, floor: int) -> None:
        """Create the mark `floor`, or make the one that is there durable."""
        name = record_name(floor)
        body: Json = {"at": format_time(datetime.now(UTC))}
        create_once(self._storage, name, codec.encode(MARK_KIND, floor, body))

    def advance(self, floor: int) -> int:
        """Create the mark `floor`, delete older ones, and return the current, durable mark.

        Changes nothing if the mark is already past `floor`.
        """
        older = list(attempts_by_record(self._storage.list()))
        if floor < max(older, default=floor):
            with suppress(RecordNotFound):  # a higher mark has replaced it
                self._storage.sync(record_name(max(older)))
            return max(older)
        self.create(floor)
        for mark in older:
            if mark < floor:
                self._storage.delete(record_name(mark), durable=False)
        return floor


# ----------------------------------------------------------------------------
# Skips and adoptions


class Notes:
    """Users' decisions about plans. Each is a separate record, because plans never change."""

    def __init__(self, storage: Storage) -> None:
        self._skips = storage.within(SKIPS)
        self._adoptions = storage.within(ADOPTIONS)

    def skip(self, skip: Skip) -> Skip:
        """Record a skip and return it. If the part is already skipped, return that skip."""
        present = self.skips(skip.window_id)
        for other in present:
            if (other.input, other.part) == (skip.input, skip.part):
                return other
        recorded = replace(skip, number=_next(present))
        body: dict[str, Json] = {
            "input": skip.input,
            "part": skip.part,
            "amount": skip.amount,
            "reason": skip.reason,
        }
        _create(self._skips, "skip", skip.window_id, recorded.number, body)
        return recorded

    def skips(self, window_id: int) -> tuple[Skip, ...]:
        """Return the skips of a window, in the order in which they were recorded."""
        return tuple(
            Skip(window_id, b["input"], b["part"], b["amount"], b["reason"], number)
            for number, b in _read(self._skips, "skip", window_id)
        )

    def adopt(self, adoption: Adoption) -> Adoption:
        """Record a decision about an input beside plan `adoption.window_id`."""
        recorded = replace(adoption, number=_next(self.adoptions(adoption.window_id)))
        identity = adoption.identity
        body: dict[str, Json] = {
            "input": adoption.input,
            "identity": None
            if identity is None
            else {"kind": identity.kind, "place": identity.place},
            "end": adoption.end,
            "reason": adoption.reason,
        }
        _create(self._adoptions, "adoption", adoption.window_id, recorded.number, body)
        return recorded

    def adoptions(self, window_id: int) -> tuple[Adoption, ...]:
        """The decisions beside plan `window_id`, in order; for one input the last one counts."""
        return tuple(
            _adoption(window_id, number, body)
            for number, body in _read(self._adoptions, "adoption", window_id)
        )

    def adoptions_from(self, floor: int) -> tuple[Adoption, ...]:
        """The decisions beside plan `floor` and all later ones, in order."""
        self._adoptions.sync()
        noted = [w for w in attempts_by_record(self._adoptions.list()) if w >= floor]
        return tuple(adoption for window_id in noted for adoption in self.adoptions(window_id))

    def purge(self, floor: int) -> None:
        """Delete the notes of windows below `floor`."""
        for storage in (self._skips, self._adoptions):
            for window_id, numbers in attempts_by_record(storage.list()).items():
                for number in numbers if window_id < floor else ():
                    storage.delete(record_name(window_id, number), durable=False)


def _adoption(window_id: int, number: int, body: Any) -> Adoption:
    stored = body["identity"]
    identity = None if stored is None else InputIdentity(stored["kind"], stored["place"])
    return Adoption(window_id, body["input"], identity, body["end"], body["reason"], number)


def _next(present: Iterable[Skip | Adoption]) -> int:
    return 1 + max((note.number for note in present), default=0)


def _create(storage: Storage, kind: str, window_id: int, number: int, body: Json) -> None:
    storage.create(record_name(window_id, number), codec.encode(kind, window_id, body))


def _read(storage: Storage, kind: str, window_id: int) -> Iterator[tuple[int, Any]]:
    storage.sync()
    for number in attempts_by_record(storage.list()).get(window_id, []):
        name = record_name(window_id, number)
        data = storage.read(name)
        try:
            body = codec.decode(data, kind=kind, record_id=window_id, name=name)
        except RecordTorn as torn:
            # RecordTorn would make the caller think that the plan is torn, and plan it again.
            remedy = (
                f"Restore that {kind} from a backup, or move it away and repeat the command that "
                "recorded it."
            )
            raise LogUnusable(where=storage.describe(), reason=torn, remedy=remedy) from torn
        yield number, body


# ----------------------------------------------------------------------------
# The memory of an input

MEMORY_KIND = "memory"


class LogMemory(Memory):
    """An input's durable records: one version per window, of which the highest is current.

    Versions below `floor` are left over from an earlier log, and are ignored.
    """

    def __init__(self, storage: Storage, floor: int = 0) -> None:
        self._storage = storage
        self._floor = floor

    def newest(self) -> tuple[int, bytes] | None:
        """(window id, data) of the highest version, or None. RecordTorn if that one is damaged."""
        version = self.version()
        while version is not None:
            name = record_name(version)
            try:
                data = self._storage.read(name)
                # It may have been created after the listing was durable.
                self._storage.sync(name)
            except RecordNotFound:
                # Another running driver has replaced this version.
                older, version = version, self.version()
                if version == older:
                    raise
            else:
                return version, codec.unframe(data, kind=MEMORY_KIND, record_id=version, name=name)
        return None

    def damaged(self) -> tuple[tuple[str, ...], int | None]:
        """Return the damaged names above the highest intact version, and its window or None."""
        names = []
        for version in sorted(self._versions(), reverse=True):
            name = record_name(version)
            try:
                codec.unframe(
                    self._storage.read(name), kind=MEMORY_KIND, record_id=version, name=name
                )
            except RecordTorn:
                names.append(name)
            except RecordNotFound:
                continue  # another running driver has deleted it
            else:
                return tuple(names), version
        return tuple(names), None

    def version(self) -> int | None:
        """The highest version's window, without reading it."""
        # Another driver's version may be visible but not yet durable (I1).
        self._storage.sync()
        return max(self._versions(), default=None)

    def save(self, window_id: int, data: bytes) -> None:
        """Save the version of `window_id`, and delete all older ones except the previous one."""
        older = [one for one in attempts_by_record(self._storage.list()) if one < window_id]
        name = record_name(window_id)
        # The plans up to a window fix its version: whoever saved it saved the same.
        if create_once(self._storage, name, codec.frame(MEMORY_KIND, window_id, data)):
            kept = older[-1:] if older and older[-1] >= self._floor else []
            for version in older[: len(older) - len(kept)]:
                self._storage.delete(record_name(version), durable=False)

    def beyond(self, window_id: int) -> list[int]:
        """Return the versions after `window_id`, which a log restored from a backup can have."""
        return [version for version in self._versions() if version > window_id]

    def forget(self, versions: Iterable[int]) -> None:
        """Delete these versions."""
        for version in versions:
            self._storage.delete(record_name(version))

    def _versions(self) -> list[int]:
        return [one for one in attempts_by_record(self._storage.list()) if one >= self._floor]


# ----------------------------------------------------------------------------
# Checkpoints of the state, in one folder per log id
#
#     LOG/checkpoints/000000000040.json   the state after window 40: the digest of that window's
#                                         record, the columns, the files with size and fingerprint
#     LOG/states/000000000040.RUN.TOKEN   its rows: one attempt of one run, staged or saved
#
# A record is created exclusively and never changed. A start that finds one damaged rebuilds the
# state and adds another attempt. The highest usable attempt is the valid one.

CHECKPOINT_KIND = "checkpoint"
CHECKPOINTS = "checkpoints"
STATES = "states"
# A version that knows no layers must refuse such a record, or it would miss the changes.
LAYERS_FORMAT = 2


@dataclass(frozen=True, slots=True)
class SavedFile:
    """One file of a saved state. `name` is relative to the state's folder."""

    name: str
    bytes: int
    rows: int
    fingerprint: str


@dataclass(frozen=True, slots=True)
class SavedLayer:
    """One folder of a saved state. `windowed_base.state.layers.Layer` explains the fields."""

    folder: str
    origin: str
    is_stamped: bool
    files: tuple[SavedFile, ...]

    @property
    def rows(self) -> int:
        """The rows of all files."""
        return sum(file.rows for file in self.files)


@dataclass(frozen=True, slots=True)
class Saved:
    """The contents of a checkpoint record. `columns` maps names to the writer's type names.

    A plain, whole state has `files`, in format 1. Any other has `layers` and perhaps a `clock`.
    """

    checkpoint: Checkpoint
    pipeline: str
    log_id: str
    run_id: str
    columns: Mapping[str, str] = field(default_factory=dict)
    files: tuple[SavedFile, ...] = ()
    key: tuple[str, ...] = ()
    layers: tuple[SavedLayer, ...] = ()
    clock: StateClock | None = None

    def all_layers(self) -> tuple[SavedLayer, ...]:
        """Return the layers, in either format."""
        folder = self.checkpoint.folder
        if self.layers or not folder:
            return self.layers
        return (SavedLayer(folder, folder, is_stamped=False, files=self.files),)

    def having(self, layers: tuple[SavedLayer, ...], clock: StateClock | None) -> Saved:
        """Return this record with the given state, in the oldest format that can describe it."""
        if not layers:
            return replace(self, clock=clock)
        first, *later = layers
        changes = tuple((layer.folder, layer.rows) for layer in later)
        checkpoint = replace(self.checkpoint, folder=first.folder, rows=first.rows, changes=changes)
        plain = replace(self, checkpoint=checkpoint, files=first.files)
        if clock is None and plain.all_layers() == layers:
            return plain
        return replace(self, checkpoint=checkpoint, layers=layers, clock=clock)

    def other_key(self, key: tuple[str, ...]) -> str:
        """Describe a key mismatch, or return "". Rows saved under another key may repeat ours."""
        return "" if self.key == key else f"has another key ({', '.join(self.key) or 'none'})"


def folder_name(log_id: str, window_id: int, run_id: str) -> str:
    """Return a unique folder for the rows of one attempt, relative to the store's folder."""
    return f"{log_id}/{STATES}/{new_staged_name(window_id, run_id)}"


class CheckpointRecords:
    """The records of one log, in the store's `storage`."""

    def __init__(self, storage: Storage, pipeline: str, log_id: str) -> None:
        self._records = storage.within(log_id).within(CHECKPOINTS)
        self._pipeline = pipeline
        self._log_id = log_id

    def all(self) -> list[Saved]:
        """Return all records, made durable, in order of window and attempt.

        A damaged record has only its `problem` set. Raises NewerFormat for a later format.
        """
        self._records.sync()
        found = []
        for window_id, attempts in attempts_by_record(self._records.list()).items():
            for attempt in attempts:
                try:
                    found.append(self._read(window_id, attempt))
                except RecordNotFound:
                    continue
                except RecordTorn as error:
                    problem = f"cannot be read: {error}"
                    damaged = Checkpoint(window_id, attempt, problem=problem)
                    found.append(Saved(damaged, self._pipeline, self._log_id, ""))
        return found

    def folders(self) -> set[str]:
        """Return the folders that any record needs."""
        return {folder for saved in self.all() for folder in saved.checkpoint.folders}

    def find(self, checkpoint: Checkpoint) -> Saved:
        """Read a checkpoint's record, or raise RecordNotFound."""
        return self._read(checkpoint.window_id, checkpoint.attempt)

    def present(self) -> set[tuple[int, int]]:
        """Return the window and attempt of each record."""
        found = attempts_by_record(self._records.list())
        return {(window_id, each) for window_id, attempts in found.items() for each in attempts}

    def create(self, saved: Saved) -> Saved:
        """Create the window's next attempt and read it back. Raises Fenced after a lost race."""
        window_id = saved.checkpoint.window_id
        present = attempts_by_record(self._records.list()).get(window_id, [])
        attempt = max(present, default=-1) + 1
        body: dict[str, Any] = {
            "pipeline": saved.pipeline,
            "log": saved.log_id,
            "run": saved.run_id,
            "digest": saved.checkpoint.digest,
            "folder": saved.checkpoint.folder,
            "rows": saved.checkpoint.rows,
            "key": list(saved.key),
            "columns": [[name, kind] for name, kind in saved.columns.items()],
            "files": [[f.name, f.bytes, f.rows, f.fingerprint] for f in saved.files],
        }
        version = codec.FORMAT
        if saved.layers or saved.clock:
            version = LAYERS_FORMAT
            body["layers"] = [astuple(layer) for layer in saved.layers]
            body["clock"] = saved.clock and asdict(saved.clock)
        name = record_name(window_id, attempt)
        if not create_exclusively(
            self._records, name, codec.encode(CHECKPOINT_KIND, window_id, body, version)
        ):
            evidence = f"it has created {name} in {self._records.describe()}"
            raise Fenced(pipeline=self._pipeline, evidence=evidence)
        written = replace(saved, checkpoint=replace(saved.checkpoint, attempt=attempt))
        try:
            found = self._read(window_id, attempt)
        except RecordNotFound as gone:
            evidence = f"it has deleted {name} in {self._records.describe()}"
            raise Fenced(pipeline=self._pipeline, evidence=evidence) from gone
        if found != written:
            raise RecordTorn(name=name, expected="what was written", found="something else")
        return found

    def let_go(self, floor: int) -> None:
        """Remove the records of windows before `floor`."""
        for window_id, attempts in attempts_by_record(self._records.list()).items():
            for attempt in attempts if window_id < floor else ():
                self._records.delete(record_name(window_id, attempt), durable=False)

    def _read(self, window_id: int, attempt: int) -> Saved:
        name = record_name(window_id, attempt)
        data = self._records.read(name)
        self._records.sync(name)  # it may have been seen before it was durable
        body: Any = codec.decode(
            data, kind=CHECKPOINT_KIND, record_id=window_id, name=name, known=LAYERS_FORMAT
        )
        checkpoint = Checkpoint(window_id, attempt, body["digest"], body["folder"], body["rows"])
        columns = dict(body["columns"])
        files = tuple(SavedFile(*file) for file in body["files"])
        saved = Saved(
            checkpoint,
            body["pipeline"],
            body["log"],
            body["run"],
            columns,
            files,
            tuple(body["key"]),
        )
        layers = tuple(
            SavedLayer(folder, origin, is_stamped, tuple(SavedFile(*file) for file in listed))
            for folder, origin, is_stamped, listed in body.get("layers", ())
        )
        return saved.having(layers, StateClock(**body["clock"]) if body.get("clock") else None)
