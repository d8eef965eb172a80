"""The ids of the messages in logged windows, by which duplicates are recognised.

No rule here depends on a clock. An id is known for as long as it is one of these:

    recent    the newest `keep` ids. They cover a publisher's retries.
    doubtful  the newest `keep` ids that were among the last `prefetch` of their connection.

A broker sends at most `prefetch` messages beyond the last acknowledgement that it has received, so
only doubtful messages can be redelivered after a connection has ended. That may happen any number
of messages later, for example when a paused driver is finally disconnected. Traffic therefore never
displaces a doubtful id. Only further connections do, each by at most `prefetch` ids.
"""

from __future__ import annotations

import json
from collections import deque
from collections.abc import Iterable, Sequence
from hashlib import blake2b
from io import BytesIO
from itertools import chain, islice

# The chance that a new id matches one of a million is below 1e-32.
_HASH_BYTES = 16


def id_hash(message_id: str | None, body: bytes) -> bytes:
    """Return the hash of an id, or of the body if the message has no id."""
    if message_id is None:
        return blake2b(body, digest_size=_HASH_BYTES, person=b"no id").digest()
    return blake2b(message_id.encode(), digest_size=_HASH_BYTES).digest()


class _Newest:
    """A set that forgets its oldest members."""

    def __init__(self) -> None:
        self.members: set[bytes] = set()
        self.order: deque[bytes] = deque()

    def add(self, hashes: Iterable[bytes], keep: int) -> None:
        new = [one for one in dict.fromkeys(hashes) if one not in self.members]
        self.members.update(new)
        self.order.extend(new)
        for _ in range(len(self.order) - keep):
            self.members.remove(self.order.popleft())


class SeenIds:
    """Hashes of ids. They depend only on the windows that were added, and on `keep`."""

    def __init__(self, keep: int) -> None:
        self._keep = keep
        self._recent, self._doubtful = _Newest(), _Newest()
        self._connection = ""
        # How many of the newest recent ids may be unacknowledged on that connection.
        self._held = 0

    def __contains__(self, one: bytes) -> bool:
        return one in self._recent.members or one in self._doubtful.members

    def __len__(self) -> int:
        return len(self._recent.order) + len(self._doubtful.order)

    def add(self, hashes: Sequence[bytes], connection: str, prefetch: int) -> None:
        """Add the messages of one window, which arrived on this connection."""
        if connection != self._connection:
            held = list(islice(reversed(self._recent.order), self._held))
            self._doubtful.add(reversed(held), max(self._keep, len(held)))
            self._connection, self._held = connection, 0
        self._held = min(self._held + len(hashes), prefetch)
        self._recent.add(hashes, max(self._keep, self._held))

    def to_bytes(self) -> bytes:
        """Return a line of JSON, followed by the recent and the doubtful hashes, oldest first."""
        recent, doubtful = self._recent.order, self._doubtful.order
        head = {"connection": self._connection, "held": self._held, "recent": len(recent)}
        # bytes.join would need 80 bytes of scratch space for each hash.
        data = BytesIO()
        data.writelines(chain([json.dumps(head).encode(), b"\n"], recent, doubtful))
        return data.getvalue()

    @classmethod
    def from_bytes(cls, data: bytes, keep: int) -> SeenIds:
        """Undo `to_bytes`. A lower `keep` applies from the next `add` on."""
        line, _, rest = data.partition(b"\n")
        head = json.loads(line)
        hashes = [rest[at : at + _HASH_BYTES] for at in range(0, len(rest), _HASH_BYTES)]
        seen = cls(keep)
        seen._connection, seen._held = head["connection"], head["held"]
        seen._recent.add(hashes[: head["recent"]], len(hashes))
        seen._doubtful.add(hashes[head["recent"] :], len(hashes))
        return seen
