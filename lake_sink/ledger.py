"""A sink's ledger entry in a lake table, and its stored form."""

from __future__ import annotations

import hashlib
import json
import re
from dataclasses import asdict, dataclass
from urllib.parse import quote

from windowed_base.contracts.claims import Claim, read_sole_claim
from windowed_base.messages.errors import NewerFormat
from windowed_base.model.values import Json
from windowed_base.model.wiring import Held, held_from_json

FORMAT = 1
# Every sink's key.
KEY = re.compile(r"windowed/[^/]+/[^/]+")
# In the summary of an Iceberg snapshot with an entry, this names the one with the window's rows.
ROWS_IN = "windowed.rows-in"
# The property of a table that a pipeline without a transform has created.
BY_COPY = "windowed.created-by-copy"
# This property has the key of the copy that has created the table, and that cleans it up.
UPKEEP_BY = "windowed.upkeep-by"
# The name of the plan in a window of a batch job.
BATCH_JOB = "write_once"
# A Delta table has the entries' files in this folder.
FOLDER = "_windowed"
# A file's number is its version times this, plus a count of the earlier attempts at that version.
ATTEMPTS = 10**6
# From this number on, a sink's Delta transaction belongs to the back end that writes through Spark.
FIRST_NUMBER = 2**62


def ledger_key(pipeline: str, sink: str) -> str:
    """Return the name of a sink's entry: Delta's application id, or Iceberg's property."""
    return "/".join(quote(part, safe="") for part in ("windowed", pipeline, sink))


def pointer_key(key: str) -> str:
    """Return the id of the Delta transaction whose number names the entry's file."""
    return f"{key}/entry"


def file_stem(key: str) -> str:
    """Return how the names of a sink's files and branches begin."""
    return hashlib.sha256(key.encode()).hexdigest()[:32]


@dataclass(frozen=True, slots=True)
class Entry:
    """What a sink holds, and the Delta version or Iceberg sequence number that stored it."""

    pipeline: str
    sink: str
    held: Held
    version: int
    claims: Json = None

    @property
    def claim(self) -> Claim | None:
        """The sink's claim on the table, or None if it has never written it."""
        return read_sole_claim(self.claims, self.held)

    @property
    def key(self) -> str:
        """The entry's name in the table."""
        return ledger_key(self.pipeline, self.sink)

    def encode(self) -> str:
        """Return the stored form."""
        return json.dumps({"format": FORMAT, **asdict(self)}, separators=(",", ":"))

    @classmethod
    def decode(cls, text: str | bytes) -> Entry:
        """Parse the stored form. Raises ValueError if it is damaged."""
        try:
            body = json.loads(text)
            if body["format"] > FORMAT:
                name = ledger_key(body["pipeline"], body["sink"])
                raise NewerFormat(name=name, version=body["format"], known=FORMAT)
            held = held_from_json(body["held"])
            return cls(body["pipeline"], body["sink"], held, body["version"], body.get("claims"))
        except (KeyError, TypeError, ValueError) as error:
            raise ValueError(f"a ledger entry is damaged ({error!r})") from error
