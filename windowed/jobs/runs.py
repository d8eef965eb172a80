"""How a sink remembers the runs of a batch job, and the errors of `write_once`.

In a sink that `keeps_runs`, the job's ledger entry is only a counter. A run takes the next window
id n from it, creates an entry of its own at n-1, and then holds window n like any pipeline. Runs
race only for the counter, before anything is computed. A crash can leave an id unused.

Any other sink has one entry, whose positions list all runs. Each run is the next window, and must
stage its rows again if another run commits first. A redo is the next window too, but the list
keeps the run's first id.
"""

from __future__ import annotations

import hashlib
import logging
import re
import secrets
import uuid
from collections.abc import Collection
from dataclasses import replace
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any

from windowed.engine.decisions import NO_MARK
from windowlog.contracts import SinkContext
from windowlog.errors import Fenced, KitError, tell
from windowlog.values import Plan
from windowlog.window import Window
from windowlog.wiring import Held

if TYPE_CHECKING:
    from windowed.jobs.job import Job
    from windowlog.contracts import Frame, Schema, Sink
    from windowlog.values import Json

logger = logging.getLogger(__name__)

# The key of a batch job in a ledger entry's positions. It is stored.
BATCH_JOB = "write_once"
KEEP_RUNS, FORGET_RUNS = "keep_runs", "forget_runs"


class JobNameTaken(KitError):
    """Job {job!r} cannot write to sink {sink}: {reason}. Nothing was written. {remedy}"""

    code = "WD33"


class JobSinkChanged(KitError):
    """Job {job!r} has runs in sink {sink}, but {finding}. Nothing was written."""

    code = "WD34"


class RedoUnsupported(KitError):
    """Sink {sink} of job {job!r} cannot replace the rows of run {run!r}: {reason}. Nothing was
    written. Remove redo=True, or leave this sink out of the call. To write the rows again, delete
    the old ones yourself and pass another run=."""

    code = "WD35"


_CHOICES = (
    ("If that is a mistake, undo it. A different job needs a different name", ""),
    (f'If the earlier runs should still count as written, pass adopt="{KEEP_RUNS}" once', ""),
    (f'If their rows are gone and they may be written again, pass adopt="{FORGET_RUNS}" once', ""),
)


def batch_log_id(job: str) -> str:
    """Return what a batch job's ledger entries have in place of a log's id."""
    return str(uuid.uuid5(uuid.NAMESPACE_OID, f"{BATCH_JOB} {job}"))


def open_run(job: Job, run: str, frame: Frame) -> dict[str, ListedRun]:
    """Open or reopen the job's sinks, and return the run's bookkeeping in each."""
    contexts, found = job.open(batch_log_id(job.name), frame), {}
    for name, sink in job.sinks.items():
        kind = SeparateRun if sink.keeps_runs else ListedRun
        found[name] = kind(sink, contexts[name], run)
    return found


class ListedRun:
    """A run in a sink with one ledger entry. An attempt calls `check`, `find`, then `begin`."""

    def __init__(self, sink: Sink, context: SinkContext, run: str) -> None:
        self.sink = sink
        self._context = context
        self._run = run
        # Says that a target is gone whose rows a new run would have replaced anyway.
        self._missing: str | None = None
        self._names: dict[str, Any] = {"job": context.pipeline, "sink": context.sink}

    def check(self, sinks: Collection[str], adopt: str | None) -> None:
        """Read the job's entry, and refuse one that does not fit. Writes nothing."""
        self._stored = job = self.sink.held()
        if job is None:
            self._refuse_renamed(sinks)
            self._job = self._without_runs(0)
            return
        self._refuse_foreign(job)
        self._job, identity = job, self.sink.identity()
        # The target is created before the first id is taken.
        finding = self._change(job) if job.window_id >= _notes(job)["first"] else None
        if finding and adopt is None:
            replaces_all = not self.sink.tables and self.sink.mode_of_table(None).replaces_all
            if job.identity != identity or not replaces_all:
                raise JobSinkChanged(**self._names, finding=finding, choices=_CHOICES)
            self._missing = finding
        if finding and adopt == FORGET_RUNS:
            self._job = self._without_runs(job.window_id)
        elif job.identity != identity:
            self._job = replace(job, identity=identity, digest=_new_digest())

    def _refuse_foreign(self, job: Held) -> None:
        if job.log_id != self._context.log_id:
            reason = "a Pipeline or a streaming query of the same name has written to it"
            raise JobNameTaken(**self._names, reason=reason, remedy="Give the job another name.")
        if ("runs" in _notes(job)) == self.sink.keeps_runs:
            reason = f"its runs were recorded by a sink with keeps_runs={not self.sink.keeps_runs}"
            remedy = "Use that sink, or give the job another name."
            raise JobNameTaken(**self._names, reason=reason, remedy=remedy)

    def _refuse_renamed(self, sinks: Collection[str]) -> None:
        for other in self.sink.target().other_sinks:
            if other not in sinks:
                reason = f"its runs in {self._target()} are recorded under the sink name {other!r}"
                remedy = f"Use {other!r} as the key in sinks=, so that no run is written twice."
                raise JobNameTaken(**self._names, reason=reason, remedy=remedy)

    def _change(self, job: Held) -> str | None:
        old, new = job.identity, self.sink.identity()
        if old != new:
            return f"it has changed from {old.target} ({old.mode}) to {new.target} ({new.mode})"
        return None if self.sink.target().exists else f"{self._target()} no longer exists"

    def _target(self) -> str:
        return (self.sink.place() or self.sink.identity()).target

    def _without_runs(self, window_id: int) -> Held:
        runs: dict[str, Json] = {} if self.sink.keeps_runs else {"runs": {}}
        notes = {"first": window_id + 1, "salt": uuid.uuid4().hex, **runs}
        return self._new_entry(window_id, notes)

    def mark(self, *, reread: bool = False) -> list[str]:
        """Return random values that tell this ledger from that of another database."""
        notes = _notes(self._job)
        # Older entries have no salt.
        return [notes["salt"]] if "salt" in notes else []

    def _new_entry(self, window_id: int, notes: Json) -> Held:
        context, identity = self._context, self.sink.identity()
        return Held(
            context.log_id, window_id, _new_digest(), context.run_id, identity, {BATCH_JOB: notes}
        )

    def find(self) -> int | None:
        """Store what `check` has decided. Return the run's window id if the sink holds it."""
        if self._job != self._stored:
            self.sink.adopt(self._stored, self._job)
        window_id = self._find()
        if self._missing and window_id is not None:
            raise JobSinkChanged(**self._names, finding=self._missing, choices=_CHOICES)
        if self._missing:
            tell(f"{self._context.pipeline}: {self._missing}, so this run creates it again", logger)
        return window_id

    def _find(self) -> int | None:
        window_id: int | None = _notes(self._job)["runs"].get(self._run)
        return window_id

    def begin(self, schema: Schema) -> Window:
        """Prepare the target, and return the window to stage and commit."""
        self.sink.prepare(schema)
        notes, window_id = _notes(self._job), self._job.window_id + 1
        first_id = self._find() or window_id
        later = sum(other > first_id for other in notes["runs"].values())
        runs = {**notes["runs"], self._run: first_id}
        return self._window(window_id, self._job, {**notes, "runs": runs, "later_runs": later})

    def is_overtaken(self, window: Window) -> bool:
        """Return whether another call has committed in place of this window."""
        entry = self.sink.held()
        return entry is not None and entry.digest not in (window.previous, window.digest)

    def _window(self, window_id: int, before: Held, notes: Json) -> Window:
        return Window(
            id=window_id,
            planned_at=datetime.now(UTC),
            plans={BATCH_JOB: Plan((), notes)},
            inputs={},
            sinks={self._context.sink: before.identity},
            run_id=self._context.run_id,
            log_id=before.log_id,
            previous=before.digest,
            digest=_new_digest(),
        )


class SeparateRun(ListedRun):
    """A run with a ledger entry of its own."""

    def __init__(self, sink: Sink, context: SinkContext, run: str) -> None:
        super().__init__(sink, context, run)
        self._open("")

    def _open(self, key: str) -> None:
        self.sink.close()
        self.sink.open(replace(self._context, batch_run=key))

    @property
    def _key(self) -> str:
        """A name that suits any file system and collation. A new salt forgets all runs."""
        digest = hashlib.sha256(f"{_notes(self._job)['salt']} {self._run}".encode()).hexdigest()
        return f"{re.sub('[^A-Za-z0-9-]', '_', self._run)[:64]}.{digest[:32]}"

    def _find(self) -> int | None:
        self._open(self._key)
        self._entry = entry = self.sink.held()
        return entry.window_id if entry is not None and _notes(entry)["written"] else None

    def mark(self, *, reread: bool = False) -> list[str]:
        """Until the run is written, add who began it: a copy of a database has the same salt."""
        entry = self.sink.held() if reread else self._entry
        if entry is None:
            return [*super().mark(), NO_MARK]
        return [*super().mark(), *([] if _notes(entry)["written"] else [entry.run_id])]

    def begin(self, schema: Schema) -> Window:
        """Also take a window id, unless an earlier call has done so."""
        entry, identity = self._entry or self._register(schema), self.sink.identity()
        written = _notes(entry)["written"]
        if written and entry.identity.mode != identity.mode:
            reason = f"they were written in the mode {entry.identity.mode!r}"
            raise RedoUnsupported(**self._names, run=self._run, reason=reason)
        if entry.identity != identity:
            before, entry = entry, replace(entry, identity=identity, digest=_new_digest())
            self.sink.adopt(before, entry)
        self._entry = entry
        self.sink.prepare(schema)
        window_id = entry.window_id if written else entry.window_id + 1
        return self._window(window_id, entry, {"run": self._run, "written": True})

    def _register(self, schema: Schema) -> Held:
        self._open("")
        self.sink.prepare(schema)
        job = self.sink.held()
        if job is None or (job.identity, _notes(job)) != (self._job.identity, _notes(self._job)):
            evidence = f"it has changed sink {self._context.sink}"
            raise Fenced(pipeline=self._context.pipeline, evidence=evidence)
        self.sink.adopt(job, self._new_entry(job.window_id + 1, _notes(job)))
        self.sink.committed(job.window_id + 1)
        self._open(self._key)
        entry = self._new_entry(job.window_id, {"run": self._run, "written": False})
        self.sink.adopt(None, entry)
        return entry


def _notes(entry: Held) -> Any:
    return entry.positions[BATCH_JOB]


def _new_digest() -> str:
    """There is no plan to digest. A random value makes each move of an entry unique."""
    return secrets.token_hex(32)
