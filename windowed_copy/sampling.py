"""Looks at a topic's first records, to propose the --schema that its copy needs."""

from __future__ import annotations

import json
from contextlib import suppress
from typing import Any

from windowed.pipeline import Pipeline
from windowed_copy.endpoints import Endpoint
from windowed_copy.line import Line, Mistake
from windowlog.log import WindowLog
from windowlog.rows.schema import to_ddl

_RECORDS = 1000


def lacking_schema(line: Line, topic: Endpoint) -> Mistake:
    """Return the error for a topic without --schema.

    The user must accept a schema from a sample, because it leaves out what later records add.
    """
    reason = "The topic's fields must be named with --schema, or for Avro -s schema_registry=URL."
    whole = "keep each record whole, as text", line.without("value").but(format="text")
    if not (schema := _schema_of(_values(topic))):
        return Mistake(reason, whole)
    why = "copy the fields of its first records, leaving out any that later records add"
    return Mistake(reason, (why, line.but(schema=schema)), whole)


def _values(topic: Endpoint) -> list[bytes | None]:
    from connectors import KafkaInput
    from jdbc_sink import JdbcSink

    names = topic.options.keys() & {"client", "start", "stall_timeout_s"}
    options = {name: topic.options[name] for name in names}
    source = KafkaInput(topic.place, topic.tables, max_records_per_window=_RECORDS, **options)
    sinks = {"rows": JdbcSink("sqlite:///:memory:", table="rows")}
    pipeline = Pipeline("sample", inputs={"topic": source}, sinks=sinks, log=WindowLog.in_memory())
    rows: Any = pipeline.preview()["rows"]
    return list(rows["value"].to_pylist())


def _schema_of(values: list[bytes | None]) -> str:
    """Infer the columns as for a JSON file. Records that are no JSON objects are passed over."""
    from connectors.files.formats._base import find_format
    from connectors.files.reading.inference import settled_type

    lines = []
    for value in filter(None, values):
        with suppress(ValueError, RecursionError):
            if isinstance(json.loads(value.decode()), dict):
                lines.append(value.replace(b"\r", b" ").replace(b"\n", b" ") + b"\n")
    data = b"".join(lines)
    json_lines: Any = find_format("json")
    fields = json_lines.infer(lambda size, at: data[at : at + size], len(data)) if data else []
    return to_ddl(field.with_type(settled_type(field.type)) for field in fields)
