"""The least work that loads the orders from Python. It trusts every record and cannot resume."""

from __future__ import annotations

from collections.abc import Iterator
from io import BytesIO
from pathlib import Path

import psycopg
import pyarrow
import pyarrow.csv
import pyarrow.json
from pgpq import ArrowToPostgresBinaryEncoder

from benchmarks.loading.job import AVRO, AVRO_PREFIX, TABLE, Job

_SCHEMA = pyarrow.schema(
    [
        ("id", "int64"),
        ("customer", "string"),
        ("country", "string"),
        ("product", "string"),
        ("quantity", "int32"),
        ("amount", pyarrow.decimal128(12, 2)),
        ("paid", "bool"),
        ("created", pyarrow.timestamp("us", "UTC")),
    ]
)
_RECORDS_AT_ONCE = 50_000
_SYNC_MARKER = b"loading-by-hand."


def load(job: Job) -> None:
    """Parse one file or one batch of records after another, and send each to the same COPY."""
    if job.broker:
        tables = map(_avro if job.format == "avro" else _json_values, _values(job))
    else:
        tables = map(_csv if job.format == "csv" else _json, sorted(Path(job.place).iterdir()))
    encoder = ArrowToPostgresBinaryEncoder(_SCHEMA)
    with psycopg.connect(job.database) as connection:
        with connection.cursor().copy(f"COPY {TABLE} FROM STDIN WITH (FORMAT binary)") as copy:
            copy.write(encoder.write_header())
            for batch in (batch for table in tables for batch in table.to_batches()):
                copy.write(encoder.write_batch(batch))
            copy.write(encoder.finish())
        connection.commit()


def _values(job: Job) -> Iterator[list[bytes]]:
    from confluent_kafka import OFFSET_BEGINNING, Consumer, TopicPartition

    consumer = Consumer(
        {
            "bootstrap.servers": job.broker,
            "group.id": "by-hand",
            "enable.auto.commit": False,
            # By default, fetching pauses for a second whenever the client's queue is full.
            "fetch.queue.backoff.ms": 5,
        }
    )
    partitions = consumer.list_topics(job.place).topics[job.place].partitions
    consumer.assign([TopicPartition(job.place, one, OFFSET_BEGINNING) for one in partitions])
    for done in range(0, job.rows, _RECORDS_AT_ONCE):
        records = consumer.consume(min(_RECORDS_AT_ONCE, job.rows - done))
        yield [record.value() or b"" for record in records]


def _csv(path: Path) -> pyarrow.Table:
    options = pyarrow.csv.ConvertOptions(column_types=_SCHEMA)
    return pyarrow.csv.read_csv(path, convert_options=options)


def _json(lines: Path | BytesIO) -> pyarrow.Table:
    options = pyarrow.json.ParseOptions(explicit_schema=_SCHEMA)
    return pyarrow.json.read_json(lines, parse_options=options)


def _json_values(values: list[bytes]) -> pyarrow.Table:
    return _json(BytesIO(b"\n".join(values)))


def _avro(values: list[bytes]) -> pyarrow.Table:
    """Wrap the values in an Avro file of one block, because Polars reads only files."""
    import fastavro
    import polars

    start = len(AVRO_PREFIX)
    block = b"".join([value[start:] for value in values])
    file = BytesIO()
    fastavro.writer(file, AVRO, [], sync_marker=_SYNC_MARKER)
    for length in (len(values), len(block)):
        fastavro.schemaless_writer(file, "long", length)
    file.writelines([block, _SYNC_MARKER])
    file.seek(0)
    return polars.read_avro(file).to_arrow().cast(_SCHEMA)
