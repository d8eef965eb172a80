"""Recordings: durable copies of rows that a replay could not read or compute again.

    rows/000000000042.RUN.TOKEN     a piece of rows for window 42, as an Arrow stream
    decisions/000000000042.json     the manifest of window 42's outputs

Pieces have unique names, so drivers never share one. They count only once a record that is created
exclusively names them: the plan for an input's rows, or the decision for a transform's outputs.
Both are created after their pieces are durable, and before any sink commits (I9).
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

import pyarrow

from windowed_base.contracts import Recorder, Storage
from windowed_base.messages.errors import Fenced, RecordingLost, RecordNotFound, RecordTorn
from windowed_base.model import codec
from windowed_base.model.values import Json
from windowed_base.rows.pieces import slices
from windowed_base.rows.spill import Spill
from windowlog import records

# A piece must fit into one statement of a log in MariaDB, whose default limit is 16 MiB and whose
# driver may send each byte as two.
PIECE_BYTES = 6 * 2**20
# Starting the threads that compress takes longer than writing this much.
_PLAIN_BYTES = 2**16
ROWS_KIND = "rows"
DECISION_KIND = "decision"
# A recording whose label begins like this may be needed long after its window.
LASTING = "seen-"


@dataclass(frozen=True, slots=True)
class Decided:
    """The decision of a window. `token` tells it from every other decision, for messages."""

    attempt: int
    outputs: Mapping[str, Any]
    token: str


class Recordings:
    """The pieces and decisions in one storage. Errors name `pipeline`."""

    def __init__(self, storage: Storage, pipeline: str = "") -> None:
        self._rows = storage.within(records.ROWS)
        self._decisions = storage.within(records.DECISIONS)
        self.pipeline = pipeline
        self.written_bytes = 0

    def write(self, window_id: int, run_id: str, rows: pyarrow.Table) -> list[str]:
        """Store rows durably, and return the names of their pieces."""
        names: list[str] = []
        try:
            # The margin is for the stream's own headers.
            for piece in map(_encoded, slices(rows, PIECE_BYTES * 7 // 8)):
                names.append(records.new_staged_name(window_id, run_id))
                # The name is unique, so it exists only if the reply to this request was lost.
                records.create_once(self._rows, names[-1], codec.frame(ROWS_KIND, window_id, piece))
                self.written_bytes += len(piece)
        except Exception:
            # Otherwise each retry on a full disk would leave more pieces behind.
            with suppress(Exception):
                self.delete(names)
            raise
        return names

    def read(self, names: list[str]) -> pyarrow.Table:
        """Return the rows that `write` stored, or raise RecordingLost. Many are kept on disk."""
        return Spill(map(self._read_piece, names)).table()

    def _read_piece(self, name: str) -> pyarrow.Table:
        window_id = records.staged_window(name)
        assert window_id is not None, "the name comes from write()"
        try:
            data = self._rows.read(name)
            piece = codec.unframe(data, kind=ROWS_KIND, record_id=window_id, name=name)
        except (RecordNotFound, RecordTorn) as error:
            raise _lost(name, self._rows, error) from error
        return pyarrow.ipc.open_stream(piece).read_all()

    def delete(self, names: list[str]) -> None:
        """Delete pieces that no plan or decision names."""
        for name in names:
            self._rows.delete(name, durable=False)

    def decision(self, window_id: int, digest: str) -> tuple[Decided | None, int]:
        """Return the durable decision of the window with this digest, and the next free attempt.

        Raises:
            RecordingLost: The decision is damaged.
            Fenced: Another driver has just deleted it.
        """
        attempt = self._newest_attempt(window_id)
        if attempt < 0:
            return None, 0
        name = records.record_name(window_id, attempt)
        try:
            data = self._decisions.read(name)
            self._decisions.sync(name)  # Its writer may have died before it was durable.
            body = codec.decode(data, kind=DECISION_KIND, record_id=window_id, name=name)
        except RecordNotFound as gone:
            raise self._fenced("deleted", name) from gone
        except RecordTorn as error:
            raise _lost(name, self._decisions, error) from error
        if body["digest"] != digest or body["outputs"] is None:
            return None, attempt + 1
        return Decided(attempt, body["outputs"], _token(data)), attempt + 1

    def decide(
        self, window_id: int, attempt: int, digest: str, run_id: str, outputs: dict[str, Json]
    ) -> Decided:
        """Create the decision exclusively, or raise Fenced. `attempt` comes from `decision`."""
        body: Json = {"digest": digest, "run": run_id, "outputs": outputs}
        return Decided(attempt, outputs, _token(self._create(window_id, attempt, body)))

    def discard(self, window_id: int, run_id: str, attempt: int | None = None) -> None:
        """Make a window undecided again, by a later attempt without outputs."""
        attempt = self._newest_attempt(window_id) if attempt is None else attempt
        self._create(window_id, attempt + 1, {"digest": "", "run": run_id, "outputs": None})

    def purge(
        self, is_done: Callable[[int], bool], spared: Callable[[list[str]], set[str]] | None = None
    ) -> None:
        """Delete the decisions, and then the pieces, of the windows for which `is_done` is true.

        `spared` chooses, among the names of all pieces, those that later windows need.
        """
        for window_id, attempts in records.attempts_by_record(self._decisions.list()).items():
            for attempt in attempts if is_done(window_id) else ():
                self._decisions.delete(records.record_name(window_id, attempt), durable=False)
        names = self._rows.list()
        kept = spared(names) if spared else set()
        staged = {name: records.staged_window(name) for name in names if name not in kept}
        self.delete([name for name, at in staged.items() if at is not None and is_done(at)])
        self.written_bytes = 0

    def _newest_attempt(self, window_id: int) -> int:
        return max(records.attempts_by_record(self._decisions.list()).get(window_id, [-1]))

    def _create(self, window_id: int, attempt: int, body: Json) -> bytes:
        name = records.record_name(window_id, attempt)
        data = codec.encode(DECISION_KIND, window_id, body)
        if not records.create_exclusively(self._decisions, name, data):
            raise self._fenced("created", name)
        return data

    def _fenced(self, done: str, name: str) -> Fenced:
        evidence = f"it has {done} {name} in {self._decisions.describe()}"
        return Fenced(pipeline=self.pipeline, evidence=evidence)


def find_lasting(names: Sequence[str], mark: int) -> set[str]:
    """Return the recordings that may outlast their window. Only their writer knows for how long."""
    return {name for name in names if name.partition(".")[2].startswith(LASTING)}


def _token(data: bytes) -> str:
    return codec.digest(data)[:8]


def _lost(name: str, storage: Storage, error: Exception) -> RecordingLost:
    found = "missing" if isinstance(error, RecordNotFound) else "damaged"
    return RecordingLost(name=name, where=storage.describe(), found=found)


def _encoded(rows: pyarrow.Table) -> bytes:
    stream = pyarrow.BufferOutputStream()
    options = pyarrow.ipc.IpcWriteOptions(compression="lz4" if rows.nbytes > _PLAIN_BYTES else None)
    with pyarrow.ipc.new_stream(stream, rows.schema, options=options) as writer:
        writer.write_table(rows)
    return bytes(stream.getvalue())


class LogRecorder(Recorder):
    """Records the rows of a run's inputs for the window that is being planned.

    Args:
        recordings: The log's recordings.
        next_window: Returns the id of that window. None stores nothing, as in a preview.
        run_id: The run, for the names of the pieces.
        check: Raises Fenced if another driver has purged a window.
    """

    def __init__(
        self,
        recordings: Recordings,
        next_window: Callable[[], int] | None,
        run_id: str,
        check: Callable[[int], None],
    ) -> None:
        self._recordings = recordings
        self._next_window = next_window
        self._run_id = run_id
        self._check = check
        # The rows of the newest plans, which spares the first reading a trip to the storage.
        self._recent: dict[tuple[str, ...], pyarrow.Table] = {}
        self._unlogged: list[str] = []

    def record(self, rows: pyarrow.Table) -> Json:
        """Store rows durably, and return the names of their pieces."""
        if self._next_window is None:
            names = [records.new_staged_name(0, self._run_id)]
        else:
            names = self._recordings.write(self._next_window(), self._run_id, rows)
            self._unlogged += names
        self._recent[tuple(names)] = rows
        return list(names)

    def rows(self, recorded: Json) -> pyarrow.Table:
        """Return the rows of these pieces."""
        assert isinstance(recorded, list), "the value comes from record()"
        names = [str(name) for name in recorded]
        if (recent := self._recent.get(tuple(names))) is not None:
            return recent
        try:
            return self._recordings.read(names)
        except RecordingLost:
            self._check(records.staged_window(names[0]) or 0)
            raise

    def keep(self) -> None:
        """Note that the newest plans are about to be logged, so their pieces must stay."""
        self._unlogged = []

    def forget(self) -> None:
        """Free the rows in memory, and delete the pieces of plans that will not be logged."""
        unlogged, self._unlogged, self._recent = self._unlogged, [], {}
        self._recordings.delete(unlogged)
