"""The common ledger of a template's tables: the window that all hold, and each table's last commit.

An idle table gets no commit, so its own ledger cannot tell whether it lacks a window.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import asdict, dataclass, field, replace
from typing import Any, NamedTuple

from windowed_base.contracts import SinkContext, Storage
from windowed_base.messages.errors import BadArgument, Fenced, RecordNotFound
from windowed_base.model import codec
from windowed_base.model.window import Window
from windowed_base.model.wiring import Held, held_from_json
from windowlog import records

# The folder beside the tables that has the common ledgers, and the table of older Iceberg jobs.
LEDGER_NAME = "_windowed"
DELTA_LOG = "_delta_log"

_KIND = "tables"
# A listing that runs beside a write could otherwise miss both the old record and the new one.
_RECORDS_KEPT = 4


class Position(NamedTuple):
    """The part of a ledger entry that says which window it holds."""

    log_id: str
    window_id: int
    digest: str

    @classmethod
    def of_entry(cls, entry: Held) -> Position:
        """Return where a ledger is."""
        return cls(entry.log_id, entry.window_id, entry.digest)

    @classmethod
    def of_window(cls, window: Window) -> Position:
        """Return where a ledger is after this window."""
        return cls(window.log_id, window.id, window.digest)


@dataclass(frozen=True, slots=True)
class TableNote:
    """What the common ledger knows of one frame's table.

    Attributes:
        position: That of the table's own ledger, or None until that has joined the present log.
        pending: The unfinished window that the table may have committed since.
        is_created: The table has been written, so it must exist.
    """

    name: str
    position: Position | None = None
    pending: Position | None = None
    is_created: bool = False

    @property
    def is_unwritten(self) -> bool:
        """Whether it is certain that the table has committed no window."""
        return not self.is_created and self.pending is None


@dataclass(frozen=True, slots=True)
class Progress:
    """One sink's part of the common ledger.

    Attributes:
        held: The newest window that all tables hold.
        tables: The notes by frame.
        rewritten_by: The run that has begun to write the unfinished window a second time.
    """

    held: Held | None = None
    tables: Mapping[str, TableNote] = field(default_factory=dict)
    rewritten_by: str = ""

    def with_notes(self, notes: Mapping[str, TableNote]) -> Progress:
        """Return it with these notes added or replaced."""
        return replace(self, tables={**self.tables, **notes})

    @classmethod
    def from_json(cls, body: Any) -> Progress:
        """Read what `dataclasses.asdict` has made."""
        tables = {
            frame: TableNote(
                name=note["name"],
                position=note["position"] and Position(*note["position"]),
                pending=note["pending"] and Position(*note["pending"]),
                is_created=note["is_created"],
            )
            for frame, note in body["tables"].items()
        }
        return cls(held_from_json(body["held"]), tables, body["rewritten_by"])


class LedgerStore(ABC):
    """Keeps the newest of a pipeline's numbered records, beside its tables.

    Attributes:
        name: That of its folder or table. It is final after the first `read`.
    """

    name = LEDGER_NAME

    @abstractmethod
    def read(self) -> tuple[int, bytes]:
        """Return the newest record with its number, which is 0 if there is none."""

    @abstractmethod
    def write(self, number: int, record: bytes) -> bool:
        """Store the successor of the record that was read. False if another driver is at work."""

    @abstractmethod
    def close(self) -> None:
        """Release the connections."""


class FolderStore(LedgerStore):
    """Keeps the records in a hidden subfolder of the folder that has the tables."""

    def __init__(self, folder: Storage, pipeline: str, template: str) -> None:
        self._folder = folder
        key = codec.digest(ascii([pipeline, template]).encode())[:16]
        self._records = folder.within(LEDGER_NAME).within(f"tables-{key}")
        self._synced_number = 0

    def read(self) -> tuple[int, bytes]:
        """Also make the record durable, because its writer may have died before it did."""
        while number := max(self._list_numbers(), default=0):
            name = records.record_name(number)
            with suppress(RecordNotFound):  # Newer records have replaced it.
                if number != self._synced_number:
                    self._records.sync(name)
                    self._synced_number = number
                return number, self._records.read(name)
        if self._folder.within(DELTA_LOG).list():
            allowed = (
                "It is a Delta table, whose VACUUM would delete the files of any table inside it."
                " Choose another folder"
            )
            raise BadArgument(argument="path", value=self._folder.describe(), allowed=allowed)
        return 0, b""

    def write(self, number: int, record: bytes) -> bool:
        """Create the record exclusively, and delete old ones."""
        if not records.create_exclusively(self._records, records.record_name(number), record):
            return False
        numbers = self._list_numbers()
        # A driver that was paused can create a record again that has been deleted since.
        if max(numbers, default=0) != number:
            return False
        self._synced_number = number
        for older in numbers[:-_RECORDS_KEPT]:
            self._records.delete(records.record_name(older), durable=False)
        return True

    def close(self) -> None:
        """Close the storage."""
        self._folder.close()

    def _list_numbers(self) -> list[int]:
        return sorted(records.attempts_by_record(self._records.list()))


class CommonLedger:
    """One sink's view of the common ledger.

    Attributes:
        progress: What was last read or written. Each `save` is conditional on it.
    """

    def __init__(self, store: LedgerStore, context: SinkContext, prefix: str) -> None:
        self._store = store
        self._context = context
        self._prefix = prefix
        self.progress = Progress()
        self._number = 0
        self._by_sink: dict[str, Progress] = {}

    @property
    def name(self) -> str:
        """The name of its folder or table, which no frame's table may have."""
        return self._store.name

    @property
    def _where(self) -> str:
        return f"the ledger {self._prefix}{self.name}"

    def load(self) -> Progress:
        """Move to the newest record."""
        self.progress = self.read_newest()
        return self.progress

    def read_newest(self) -> Progress:
        """Return the newest progress, and leave the condition of `save` as it is."""
        self._number, record = self._store.read()
        self._by_sink = self._decode(record) if self._number else {}
        return self._by_sink.get(self._context.sink, Progress())

    def other_entries(self) -> dict[str, Held]:
        """Return what the pipeline's other sinks held when the ledger was last read."""
        return {
            sink: progress.held
            for sink, progress in sorted(self._by_sink.items())
            if sink != self._context.sink and progress.held is not None
        }

    def check_unchanged(self) -> None:
        """Raise Fenced if another driver has changed this sink's progress."""
        if self.read_newest() != self.progress:
            raise self.fenced()

    def save(self, progress: Progress) -> None:
        """Replace the progress by one compare-and-set, or raise Fenced."""
        self.check_unchanged()
        if progress == self.progress:
            return
        by_sink = {**self._by_sink, self._context.sink: progress}
        sinks: Any = {sink: asdict(own) for sink, own in by_sink.items()}
        self._number += 1
        record = codec.encode(_KIND, self._number, {"run": self._context.run_id, "sinks": sinks})
        if not self._store.write(self._number, record):
            raise self.fenced()
        self.progress = self._decode(record)[self._context.sink]

    def fenced(self) -> Fenced:
        """Return the error for a ledger that is not where this driver expects it."""
        evidence = f"it has moved {self._where}"
        return Fenced(pipeline=self._context.pipeline, evidence=evidence)

    def close(self) -> None:
        """Release the connections."""
        self._store.close()

    def _decode(self, record: bytes) -> dict[str, Progress]:
        name = f"{self._number} of {self._where}"
        body = codec.decode(record, kind=_KIND, record_id=self._number, name=name)
        return {sink: Progress.from_json(own) for sink, own in body["sinks"].items()}
