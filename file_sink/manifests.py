"""The ledger of a file sink: a chain of manifests and a low-water mark.

    manifests/000000000003.json   what each sink holds, the staged files, the digest of manifest 2
    marks/000000000003.json       manifests up to 3 are published; older ones are ignored (I8)

Each manifest records one move: a `hold`, an `adopt`, a roll-up or a redo. Manifests are numbered by
move and created exclusively, so of two writers one loses. If they were numbered by window, an
`adopt` to window 41 would not conflict with a running driver's `hold` of window 42.

All sinks that ever wrote to a folder share one chain. A renamed sink keeps its folder, and with a
chain for each name both the old and the new name could publish.

The newest manifest is never purged. The mark is checked after every read and every creation,
because a paused driver can recreate a number that was purged long ago.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from dataclasses import astuple, dataclass, field, replace
from typing import Any

from windowed_base.clients.folders import remember_folder
from windowed_base.contracts import Storage
from windowed_base.messages.errors import Fenced, RecordNotFound, RecordTorn
from windowed_base.model import codec
from windowed_base.model.values import Json
from windowed_base.model.wiring import Held, SinkIdentity
from windowlog import records
from windowlog.records import Marks, create_exclusively

KIND = "manifest"
# How many digests of durable manifests are cached. More manifests rarely exist at once.
KNOWN_MAX = 8


@dataclass(frozen=True, slots=True)
class StagedFile:
    """A file in a staged folder. `rows` counts lines for csv and text, and is None if unknown.

    `source` is its name in the staged folder, if that is not the name that it is published under.
    """

    name: str
    bytes: int
    rows: int | None
    fingerprint: str
    source: str = ""


@dataclass(frozen=True, slots=True)
class Overwrite:
    """Files replace the partitions of their first `depth` columns, or with 0 the whole folder.

    The other fields are recorded because all drivers must carry it out in the same way.
    """

    depth: int
    is_atomic: bool
    leaves_success: bool = True


@dataclass(frozen=True, slots=True)
class RunCommit:
    """The ledger entry that the batch run `key` gets as its own manifest `number`."""

    key: str
    number: int
    held: Held


@dataclass(frozen=True, slots=True)
class Staged:
    """A window's staged files.

    `folder` names one attempt, because a run may stage a window twice and must publish the files
    that it counted. It is "" if the window has no rows.
    """

    folder: str = ""
    files: tuple[StagedFile, ...] = ()
    rows: int = 0
    overwrite: Overwrite | None = None


@dataclass(frozen=True, slots=True)
class Rolled:
    """A roll-up in the working folder `folder`, which turns the files `replaced` into `files`.

    Paths are relative to the published folder. The new names were not in use there. With
    `single_file`, `folder` is a staged one, and `replaced` has the old file's fingerprint.
    """

    folder: str
    replaced: tuple[str, ...]
    files: tuple[StagedFile, ...]


@dataclass(frozen=True, slots=True)
class WholeFile:
    """The one file of a sink with `single_file`, its newest window, and its format and options.

    The defaults mean that the sink has no file.
    """

    fingerprint: str = ""
    window_id: int = 0
    form: str = ""


@dataclass(frozen=True, slots=True)
class Manifest:
    """One move of the ledger, made by `sink`.

    `ledgers` maps each sink that ever wrote to the folder to what it holds; a roll-up leaves it
    unchanged. `digest` covers the manifest's own bytes. `columns` is a `FolderColumns` as JSON:
    empty before the first rows, and None in manifests from before columns were recorded. With
    `replaces`, the staged folder takes the place of the window's published one. A redo names that
    window in `past_window`, and its number stays in `redo` of all later manifests. A batch run that
    overwrites commits in the job's manifests, with `run`. The highest window id of such runs stays
    in `last_run`. `file` stays too, until a manifest has another, and so does `by_copy`, which says
    that a pipeline without a transform began the folder, and so do the pipeline's `claims`.
    """

    number: int
    pipeline: str
    sink: str
    ledgers: Mapping[str, Held]
    staged: Staged = field(default_factory=Staged)
    rolled: Rolled | None = None
    digest: str = ""
    columns: Json = None
    replaces: bool = False
    past_window: int | None = None
    redo: int = 0
    run: RunCommit | None = None
    last_run: int = 0
    file: WholeFile | None = None
    by_copy: bool = False
    claims: Json = None

    @property
    def writer(self) -> Held:
        """The ledger entry that was committed with the staged files."""
        return self.held if self.run is None else self.run.held

    @property
    def window_id(self) -> int:
        """The window whose files are staged."""
        return self.writer.window_id if self.past_window is None else self.past_window

    @property
    def keeps_ledgers(self) -> bool:
        """Whether this is a roll-up or the redo of a past window, which fence no driver."""
        return self.rolled is not None or self.past_window is not None

    @property
    def held(self) -> Held:
        """The ledger entry of the sink that made this move."""
        return self.ledgers[self.sink]

    def follower(self, sink: str) -> Manifest:
        """Return a next move by this sink, which changes neither ledgers nor files."""
        return Manifest(0, self.pipeline, sink, self.ledgers, columns=self.columns)


class Manifests:
    """The manifests of one folder. `fenced(evidence)` builds the error for an overtaken driver."""

    def __init__(self, storage: Storage, fenced: Callable[[str], Fenced]) -> None:
        self._storage = storage
        self._records = storage.within("manifests")
        self._marks = Marks(storage.within("marks"))
        self._fenced = fenced
        # A manifest never changes, so each needs to be synced only once.
        self._durable: list[str] = []

    def newest(self) -> Manifest | None:
        """Return the newest manifest, synced, or None. Raises RecordTorn if it is damaged."""
        numbers, _ = self._live_numbers()
        return self._newest(numbers[-1]) if numbers else None

    def moves(self) -> tuple[Manifest, list[Manifest]] | None:
        """Return the newest manifest and the unpublished ones, oldest first. None if none exists.

        Windows that a later `adopt` took back are left out, since they will be written again.
        """
        numbers, mark = self._live_numbers()
        if not numbers:
            return None
        newest = self._newest(numbers[-1])
        found = [self.read(number) for number in numbers[:-1] if number > mark]
        unpublished = [move for move in found if move is not None]
        if newest.number > mark:
            unpublished.append(newest)
        return newest, list(_valid(unpublished))

    def _live_numbers(self) -> tuple[list[int], int]:
        """Return the sorted manifest numbers at or above the mark, and the mark."""
        self._records.sync()
        # Read the mark first: a later listing must then include a manifest at or above it.
        mark = self.mark()
        numbers = [number for number in self._numbers() if number >= mark]
        if mark and not numbers:
            # The folder was partly lost or restored. Starting over would publish windows twice.
            name = records.record_name(mark)
            raise RecordTorn(name=name, expected="the newest manifest", found="nothing")
        return numbers, mark

    def _newest(self, number: int) -> Manifest:
        found = self.read(number)
        if found is None:
            # A roll-up or redo may have purged it, which must not fence us.
            numbers, _ = self._live_numbers()
            found = self.read(numbers[-1])
            if found is None or not found.keeps_ledgers:
                raise self._fenced(f"manifest {number} was purged while it was read")
        return found

    def mark(self) -> int:
        """Return the number of the last published manifest, or 0."""
        return self._marks.newest(0)

    def read(self, number: int) -> Manifest | None:
        """Return a manifest, synced, or None if the mark has passed it."""
        name = records.record_name(number)
        try:
            data = self._records.read(name)
            if codec.digest(data) not in self._durable:
                self._records.sync(name)
                self._remember_durable(data)
        except RecordNotFound:
            if self.mark() > number:
                return None
            raise
        return _from_bytes(number, data) if self.mark() <= number else None

    def move(self, newest: Manifest | None, moved: Manifest) -> Manifest:
        """Create the manifest after `newest`. Raises Fenced if another driver got there first."""
        number = 0 if newest is None else newest.number + 1
        previous = "" if newest is None else newest.digest
        if newest is not None and newest.redo > moved.redo:
            moved = replace(moved, redo=newest.redo)
        if newest is not None and newest.last_run > moved.last_run:
            moved = replace(moved, last_run=newest.last_run)
        if newest is not None:
            by_copy = moved.by_copy or newest.by_copy
            claims = newest.claims if moved.claims is None else moved.claims
            moved = replace(moved, file=moved.file or newest.file, by_copy=by_copy, claims=claims)
        data = codec.encode(KIND, number, _to_json(moved, previous))
        if not create_exclusively(self._records, records.record_name(number), data):
            raise self._fenced(f"it has created {records.record_name(number)} in {self.describe()}")
        self._remember_durable(data)
        mark = self.mark()
        if mark > number:
            raise self._fenced(f"the low-water mark is {mark}, past our manifest {number}")
        return _from_bytes(number, data)

    def move_past_roll_ups(self, newest: Manifest | None, moved: Manifest) -> Manifest:
        """Like `move`, but take the next number if only roll-ups and redos came in between."""
        while True:
            try:
                return self.move(newest, moved)
            except Fenced:
                later = self.newest()
                if later is None or not later.keeps_ledgers or newest is None:
                    raise
                if later.number <= newest.number or later.ledgers != newest.ledgers:
                    raise
                if later.redo and later.columns not in (newest.columns, moved.columns):
                    raise
                newest = later

    def published(self, number: int) -> None:
        """Advance the mark to this durably published manifest, then delete older ones."""
        reached = self._marks.advance(number)
        for older in self._numbers():
            if older < min(number, reached):
                self._records.delete(records.record_name(older), durable=False)

    def describe(self) -> str:
        """Return the location for messages."""
        return self._storage.describe()

    def close(self) -> None:
        """Close the storage and forget what was synced."""
        self._durable.clear()
        with suppress(Exception):
            self._storage.close()

    def _remember_durable(self, data: bytes) -> None:
        remember_folder(self._records.describe())
        self._durable = [*self._durable[-KNOWN_MAX:], codec.digest(data)]

    def _numbers(self) -> list[int]:
        return list(records.attempts_by_record(self._records.list()))


def _valid(moves: list[Manifest]) -> Iterator[Manifest]:
    for at, move in enumerate(moves):
        window_id = move.window_id
        taken_back = any(later.held.window_id < window_id for later in moves[at + 1 :])
        # Always settle a roll-up, or a paused driver could still carry it out later.
        if move.rolled is not None or not taken_back:
            yield move


def _to_json(manifest: Manifest, previous: str) -> dict[str, Json]:
    staged = manifest.staged
    body: dict[str, Json] = {
        "pipeline": manifest.pipeline,
        "sink": manifest.sink,
        "memories": {name: _held_to_json(held) for name, held in manifest.ledgers.items()},
        "folder": staged.folder,
        "files": _files_to_json(staged.files),
        "rows": staged.rows,
        "previous": previous,
    }
    if manifest.rolled is not None:
        body["rolled"] = _rolled_to_json(manifest.rolled)
    if manifest.columns is not None:
        body["columns"] = manifest.columns
    if manifest.replaces:
        body["replaces"] = True
    if manifest.past_window is not None:
        body["past_window"] = manifest.past_window
    if staged.overwrite is not None:
        body["overwrite"] = _overwrite_to_json(staged.overwrite)
    if (run := manifest.run) is not None:
        body["run"] = {"key": run.key, "number": run.number, "held": _held_to_json(run.held)}
    return body | _lasting_to_json(manifest)


def _overwrite_to_json(overwrite: Overwrite) -> Json:
    body: dict[str, Json] = {"depth": overwrite.depth, "atomic": overwrite.is_atomic}
    return body if overwrite.leaves_success else body | {"success": False}


def _lasting_to_json(manifest: Manifest) -> dict[str, Json]:
    """Return the entries that later manifests take over."""
    body: dict[str, Json] = {}
    if manifest.redo:
        body["redo"] = manifest.redo
    if manifest.last_run:
        body["last_run"] = manifest.last_run
    if manifest.file is not None:
        body["file"] = list(astuple(manifest.file))
    if manifest.by_copy:
        body["by_copy"] = True
    if manifest.claims is not None:
        body["claims"] = manifest.claims
    return body


def _files_to_json(files: tuple[StagedFile, ...]) -> list[Json]:
    return [[f.name, f.bytes, f.rows, f.fingerprint, *filter(None, [f.source])] for f in files]


def _rolled_to_json(rolled: Rolled) -> Json:
    return {
        "folder": rolled.folder,
        "replaced": list(rolled.replaced),
        "files": _files_to_json(rolled.files),
    }


def _from_bytes(number: int, data: bytes) -> Manifest:
    name = records.record_name(number)
    body: Any = codec.decode(data, kind=KIND, record_id=number, name=name)
    how, run = body.get("overwrite"), body.get("run")
    overwrite = Overwrite(how["depth"], how["atomic"], how.get("success", True)) if how else None
    return Manifest(
        number,
        body["pipeline"],
        body["sink"],
        {sink: _held(entry) for sink, entry in body["memories"].items()},
        Staged(body["folder"], _files(body["files"]), body["rows"], overwrite),
        _rolled(body["rolled"]) if "rolled" in body else None,
        codec.digest(data),
        body.get("columns"),
        body.get("replaces", False),
        body.get("past_window"),
        body.get("redo", 0),
        RunCommit(run["key"], run["number"], _held(run["held"])) if run else None,
        body.get("last_run", 0),
        WholeFile(*body["file"]) if "file" in body else None,
        body.get("by_copy", False),
        body.get("claims"),
    )


def _files(body: Any) -> tuple[StagedFile, ...]:
    return tuple(StagedFile(*file) for file in body)


def _rolled(body: Any) -> Rolled:
    return Rolled(body["folder"], tuple(body["replaced"]), _files(body["files"]))


def _held_to_json(held: Held) -> Json:
    return {
        "log": held.log_id,
        "window": held.window_id,
        "digest": held.digest,
        "run": held.run_id,
        "target": held.identity.target,
        "mode": held.identity.mode,
        "positions": dict(held.positions),
        "skips": held.skips,
    }


def _held(body: Any) -> Held:
    return Held(
        body["log"],
        body["window"],
        body["digest"],
        body["run"],
        SinkIdentity(body["target"], body["mode"]),
        body["positions"],
        body["skips"],
    )
