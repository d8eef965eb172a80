"""Seeded changes of orders, as Kafka Connect's JSON converter and Debezium write them."""

from __future__ import annotations

import base64
import json
import random
from collections.abc import Iterable, Iterator
from typing import Any, NamedTuple

from benchmarks.queues.kafka_topic import empty

_CONNECT = "org.apache.kafka.connect.data"
_DELETES, _UPDATES = 0.1, 0.4
# Far more than a batch of Kafka's holds, so that repeating it does not help compression.
_SAMPLE = 50_000
_FIRST_MS = 1_772_000_000_000
_CHANGES_PER_TRANSACTION = 10


def _field(name: str, kind: str, **more: Any) -> dict[str, Any]:
    return {"type": kind, "optional": name != "id", **more, "field": name}


_AMOUNT = {"scale": "2", "connect.decimal.precision": "12"}
_FIELDS = [
    _field("id", "int64"),
    _field("version", "int64"),
    _field("customer", "string"),
    _field("product", "string"),
    _field("quantity", "int32"),
    _field("amount", "bytes") | {"name": f"{_CONNECT}.Decimal", "parameters": _AMOUNT},
    _field("paid", "boolean"),
    _field("created", "int64") | {"name": f"{_CONNECT}.Timestamp"},
]
COLUMNS = [str(one["field"]) for one in _FIELDS]
Record = tuple[bytes, bytes | None]


class Change(NamedTuple):
    """`operation` is Debezium's "c", "u" or "d". `version` counts all changes from 0."""

    operation: str
    id: int
    version: int


def changes(count: int) -> Iterator[Change]:
    """Half are inserts. The others update or delete any order that exists."""
    draw = random.Random(57).random
    ids: list[int] = []
    for version in range(count):
        chance = draw()
        if not ids or chance >= _DELETES + _UPDATES:
            ids.append(version)
            yield Change("c", version, version)
        elif chance >= _DELETES:
            yield Change("u", ids[int(draw() * len(ids))], version)
        else:
            at = int(draw() * len(ids))
            ids[at], ids[-1] = ids[-1], ids[at]
            yield Change("d", ids.pop(), version)


def _text(document: Any) -> bytes:
    return json.dumps(document, separators=(",", ":")).encode()


def _head(fields: list[dict[str, Any]], name: str) -> bytes:
    schema = {"type": "struct", "fields": fields, "optional": False, "name": f"shop.orders.{name}"}
    return b'{"schema":%b,"payload":' % _text(schema)


def _rows(count: int, *, is_plain: bool = False) -> Iterator[tuple[Change, bytes, bytes]]:
    """Yield each change with its key and its row. A plain row has its amount as a number."""
    draw, key_head = random.Random(8), _head(_FIELDS[:1], "Key")

    def rest() -> bytes:
        cents = draw.randint(1, 99_999)
        coded = base64.b64encode(cents.to_bytes(cents.bit_length() // 8 + 1)).decode()
        values = {
            "customer": f"customer {draw.randint(0, 99_999)}",
            "product": f"item-{draw.randint(0, 4999):04}",
            "quantity": draw.randint(1, 20),
            "amount": cents / 100 if is_plain else coded,
            "paid": draw.randint(0, 4) > 0,
            "created": _FIRST_MS + draw.randint(0, 10**9),
        }
        return _text(values)[1:]

    sample = [rest() for _ in range(min(count, _SAMPLE))]
    for one in changes(count):
        row = b'{"id":%d,"version":%d,%b' % (one.id, one.version, sample[one.version % _SAMPLE])
        yield one, b'%b{"id":%d}}' % (key_head, one.id), row


def plain(count: int) -> Iterator[Record]:
    """Yield each change's row as JSON without a schema, also for a delete."""
    return ((b"%d" % one.id, row) for one, _, row in _rows(count, is_plain=True))


def keyed(count: int) -> Iterator[Record]:
    """Yield each change's row with its schema, or a tombstone."""
    head = _head(_FIELDS, "Value")
    for one, key, row in _rows(count):
        yield key, None if one.operation == "d" else b"%b%b}" % (head, row)


def events(count: int) -> Iterator[Record]:
    """Yield the events of a PostgreSQL table, without the tombstones after deletes."""
    times = [_field(f"ts_{unit}", "int64") for unit in ("ms", "us", "ns")]
    texts = ("version", "connector", "name", "snapshot", "db", "sequence", "schema", "table")
    source = [_field(name, "string") for name in texts] + times
    source += [_field(name, "int64") for name in ("txId", "lsn", "xmin")]
    block = [_field(name, "int64") for name in ("id", "total_order", "data_collection_order")]
    parts = {"before": _FIELDS, "after": _FIELDS, "source": source, "transaction": block}
    structs = [_field(name, "struct", fields=fields) for name, fields in parts.items()]
    head = _head([*structs, _field("op", "string"), *times], "Envelope")
    for one, key, row in _rows(count):
        transaction = one.version // _CHANGES_PER_TRANSACTION
        lsn, after_lsn = (10**8 + 200 * n for n in (one.version, transaction * 10 - 1))
        old = dict.fromkeys(COLUMNS) | {"id": one.id} if one.operation == "d" else None
        rest = {
            "source": {
                "version": "3.7.1.Final",
                "connector": "postgresql",
                "name": "shop",
                "snapshot": "false",
                "db": "shop",
                "sequence": f'["{after_lsn}","{lsn}"]',
                "schema": "public",
                "table": "orders",
                **_times(transaction * 1000),
                "txId": 1000 + transaction,
                "lsn": lsn,
                "xmin": None,
            },
            "transaction": None,
            "op": one.operation,
            **_times(one.version * 100 + 5000),
        }
        images = b'{"before":%b,"after":%b,' % (_text(old), b"null" if old else row)
        yield key, b"".join([head, images, _text(rest)[1:], b"}"])


def _times(since_us: int) -> dict[str, int]:
    time_us = _FIRST_MS * 1000 + since_us
    return {"ts_ms": time_us // 1000, "ts_us": time_us, "ts_ns": time_us * 1000}


def filled(bootstrap: str, records: Iterable[Record]) -> str:
    """Return a new topic with these records, partitioned by key and compressed with lz4."""
    from confluent_kafka import Producer

    topic, errors = empty(bootstrap).name, []
    settings = {"enable.idempotence": True, "compression.type": "lz4", "linger.ms": 100}
    settings |= {"delivery.report.only.error": True, "on_delivery": lambda e, _: errors.append(e)}
    producer = Producer({"bootstrap.servers": bootstrap, **settings})
    for number, (key, value) in enumerate(records, 1):
        producer.produce(topic, value, key)
        if not number % _SAMPLE:  # The producer's queue is limited.
            producer.flush()
    producer.flush()
    if errors:
        raise RuntimeError(f"Kafka refused a record: {errors[0]}")
    return topic
