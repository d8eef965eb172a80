"""The notes beside a plan: the skips and adoptions that a user has decided on."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import replace
from typing import Any

from windowed_base.contracts import Storage
from windowed_base.messages.errors import (
    LogUnusable,
    RecordTorn,
)
from windowed_base.model import codec
from windowed_base.model.values import Json, Skip
from windowed_base.model.wiring import Adoption, InputIdentity
from windowlog.records import ADOPTIONS, SKIPS, attempts_by_record, record_name


class Notes:
    """Users' notes on plans. Each is a separate record, because plans never change."""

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
        """Record an adoption of an input beside plan `adoption.window_id`."""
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
        """The adoptions beside plan `window_id`, in order; for one input the last one counts."""
        return tuple(
            _adoption(window_id, number, body)
            for number, body in _read(self._adoptions, "adoption", window_id)
        )

    def adoptions_from(self, floor: int) -> tuple[Adoption, ...]:
        """The adoptions beside plan `floor` and all later ones, in order."""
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
