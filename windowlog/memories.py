"""The memory of an input: what it must remember after the plans are purged."""

from __future__ import annotations

from collections.abc import Iterable

from windowed_base.contracts import Memory, Storage
from windowed_base.messages.errors import (
    RecordNotFound,
    RecordTorn,
)
from windowed_base.model import codec
from windowlog.records import attempts_by_record, create_once, record_name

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
