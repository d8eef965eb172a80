"""What a program of the race is told. It imports nothing that a program would have to pay for."""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass
from pathlib import Path

TABLE = "orders"
DDL = (
    "id bigint, customer string, country string, product string, quantity int,"
    " amount decimal(12,2), paid boolean, created timestamp"
)
AVRO_FIELDS: list[dict[str, object]] = [
    {"name": "id", "type": "long"},
    {"name": "customer", "type": "string"},
    {"name": "country", "type": "string"},
    {"name": "product", "type": "string"},
    {"name": "quantity", "type": "int"},
    {
        "name": "amount",
        "type": {"type": "bytes", "logicalType": "decimal", "precision": 12, "scale": 2},
    },
    {"name": "paid", "type": "boolean"},
    {"name": "created", "type": {"type": "long", "logicalType": "timestamp-micros"}},
]
AVRO = {"type": "record", "name": "Order", "fields": AVRO_FIELDS}
# Confluent's wire format: a zero, and the schema's id in four bytes.
AVRO_PREFIX = b"\0" + (1).to_bytes(4, "big")
_FILE = "job.json"


@dataclass(frozen=True, slots=True)
class Job:
    """One load. `place` is a topic if there is a `broker`, and otherwise a folder.

    `format` is "json", "avro" or "csv". With `follow`, a program runs until it is ended.
    """

    format: str
    place: str
    rows: int
    broker: str = ""
    registry: str = ""
    database: str = ""
    jars: str = ""
    follow: bool = False

    def save(self, folder: Path) -> None:
        """Leave the job in a program's working directory."""
        (folder / _FILE).write_text(json.dumps(asdict(self)))

    @classmethod
    def load(cls) -> Job:
        """Read the job from the working directory."""
        return cls(**json.loads(Path(_FILE).read_text()))
