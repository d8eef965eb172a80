"""The records of a state's checkpoints, in one folder for each log id.

    LOG/checkpoints/000000000040.json   the state after window 40: the digest of that window's
                                        record, the columns, the files with size and fingerprint
    LOG/states/000000000040.RUN.TOKEN   its rows: one attempt of one run, staged or saved

A record is created exclusively and never changed. A start that finds one damaged rebuilds the
state and adds another attempt. The highest usable attempt is the valid one.
"""

from __future__ import annotations

from dataclasses import asdict, astuple, replace
from typing import Any

from windowed_base.contracts import Checkpoint, Storage
from windowed_base.messages.errors import (
    Fenced,
    RecordNotFound,
    RecordTorn,
)
from windowed_base.model import codec
from windowed_base.model.expiry import StateClock
from windowed_base.state.saved import Saved, SavedFile, SavedLayer
from windowlog.records import attempts_by_record, create_exclusively, new_staged_name, record_name

CHECKPOINT_KIND = "checkpoint"
CHECKPOINTS = "checkpoints"
STATES = "states"
# A version that knows no layers must refuse such a record, or it would miss the changes.
LAYERS_FORMAT = 2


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
