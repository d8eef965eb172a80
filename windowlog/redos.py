"""The log's records of redos, which replace the rows of past windows.

    redos/000000000003.json     redo 3, with the plans and skips of its windows
    redos/000000000003.1.json   its end: it was finished or abandoned

A redo includes all windows of an unfinished predecessor, so only the newest can be unfinished.
These records are never purged, because a paused process could then use a number a second time.
"""

from __future__ import annotations

from dataclasses import asdict, dataclass, replace
from typing import Any

from windowed_base.contracts import Storage
from windowed_base.messages.errors import LogUnusable, RecordTorn
from windowed_base.model import codec
from windowed_base.model.values import Json, Skip
from windowed_base.model.window import Draft, Window, from_json, to_json
from windowed_base.model.wiring import SinkIdentity
from windowlog import records

REDO_KIND = "redo"
_END = 1


@dataclass(frozen=True, slots=True)
class Redo:
    """A redo of consecutive windows. `included` names sinks that get them although added later."""

    number: int
    windows: tuple[Window, ...]
    included: tuple[str, ...] = ()

    @property
    def span(self) -> str:
        """The windows as the command takes them, such as `3..7`."""
        return f"{self.windows[0].id}..{self.windows[-1].id}"

    def reaches(self, window: Window, sink: str, identity: SinkIdentity) -> bool:
        """Tell whether it replaces this window in this sink."""
        return window.sinks.get(sink) == identity or sink in self.included

    def encode(self, run_id: str) -> bytes:
        """Return the bytes of its record."""
        windows = [_to_json(window) for window in self.windows]
        body: Json = {"run": run_id, "included": list(self.included), "windows": windows}
        return codec.encode(REDO_KIND, self.number, body)


class Redos:
    """The redos in a log's storage."""

    def __init__(self, storage: Storage) -> None:
        self._records = storage.within(records.REDOS)

    def newest_number(self) -> int:
        """Return the number of the newest redo, or 0."""
        return max(self._listed(), default=0)

    def newest(self) -> tuple[int, Redo | None]:
        """Return that number, and the redo if it is unfinished."""
        found = self._listed()
        number = max(found, default=0)
        if not number or _END in found[number]:
            return number, None
        return number, self._redo(number)

    def finished(self, numbers: range) -> list[Redo]:
        """Return those of these redos that were neither interrupted nor abandoned."""
        found = self._listed() if numbers else {}
        ended = [number for number in numbers if _END in found.get(number, ())]
        return [self._redo(n) for n in ended if self._body(n, _END)["outcome"] == "finished"]

    def _redo(self, number: int) -> Redo:
        body = self._body(number)
        return Redo(number, tuple(map(_from_json, body["windows"])), tuple(body["included"]))

    def _body(self, number: int, attempt: int = 0) -> Any:
        name = records.record_name(number, attempt)
        data = self._records.read(name)
        try:
            return codec.decode(data, kind=REDO_KIND, record_id=number, name=name)
        except RecordTorn as torn:
            remedy = "Restore that record from a backup, or move it away and repeat the redo."
            raise LogUnusable(where=self._records.describe(), reason=torn, remedy=remedy) from torn

    def begin(self, redo: Redo, run_id: str) -> bool:
        """Log a redo durably. Return False if another process has taken its number."""
        name = records.record_name(redo.number)
        return records.create_exclusively(self._records, name, redo.encode(run_id))

    def end(self, number: int, outcome: str) -> None:
        """Log that a redo was "finished" or "abandoned"."""
        data = codec.encode(REDO_KIND, number, {"outcome": outcome})
        records.create_once(self._records, records.record_name(number, _END), data)

    def _listed(self) -> dict[int, list[int]]:
        return records.attempts_by_record(self._records.list())


def _to_json(window: Window) -> Json:
    moment = window.planned_at
    draft = Draft(window.id, moment, window.plans, window.inputs, window.sinks, window.run_id)
    body = to_json(draft, log_id=window.log_id, previous=window.previous, planned_at=moment)
    return {**body, "digest": window.digest, "skips": [asdict(skip) for skip in window.skips]}


def _from_json(body: Any) -> Window:
    skips = tuple(Skip(**skip) for skip in body["skips"])
    return replace(from_json(body, digest=body["digest"]), skips=skips)
