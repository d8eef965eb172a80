"""Warnings about data that KafkaSink accepts, but that consumers may never get."""

from __future__ import annotations

import time
from collections.abc import Mapping
from datetime import UTC, datetime, timedelta

from windowed_base.messages.caller import sink_title, words
from windowed_base.messages.errors import KitWarning

from ..sink_errors import (
    ColumnsNotSent,
    TakenAsMetadata,
    TimestampsAtRisk,
    ValueWrapped,
)
from .encode import Encoder

_RETENTION_MS_DEFAULT = 7 * 86_400_000


def of_columns(sink: str, encoder: Encoder) -> KitWarning | None:
    """Return a warning if columns are left out of the value without the user having said so."""
    if names := encoder.wrapping():
        return ValueWrapped(
            f"{sink_title(sink)} encodes the struct 'value' as one field beside {_listed(names)},"
            " so a tombstone becomes an ordinary record. To send the struct itself, drop those"
            f" columns {words().in_transform}. To keep this form, give the struct another name."
        )
    if names := encoder.guessed():
        without = [role for role in encoder.metadata if role not in map(str.lower, names)]
        if "key" in encoder.metadata and "key" not in without and len(names) > 1:
            without.insert(0, "key")
        fields = [name for name in names if name.lower() not in without]
        return TakenAsMetadata(
            f"{sink_title(sink)} takes {_listed(names)} as metadata of the Kafka record, and not"
            f" as part of its value. If that is intended, pass metadata={encoder.metadata}. To"
            f" encode {_listed(fields)} in the value, pass metadata={without}."
        )
    if names := encoder.dropped():
        return ColumnsNotSent(
            f"{sink_title(sink)} does not send {_listed(names)}, because a record's value"
            " is only the"
            ' column \'value\'. Pass value="json" or value="avro" to encode all columns, or drop'
            f" the others {words().in_transform}."
        )
    return None


def of_timestamps(
    sink: str, topic: str, config: Mapping[str, str], oldest_ms: int, *, is_named: bool
) -> KitWarning | None:
    """Return a warning if a topic does not keep such timestamps, or the records that have them.

    `config` is empty if this user may not see it. `is_named` says that metadata= has "timestamp".
    """
    if config.get("message.timestamp.type") == "LogAppendTime":
        replaced = TimestampsAtRisk(
            f"{sink_title(sink)}: topic {topic} has message.timestamp.type=LogAppendTime, so the"
            " brokers replace the values of the column 'timestamp'. Remove it from metadata=, or"
            " set the topic to CreateTime."
        )
        return replaced if is_named else None
    retention_ms = int(config.get("retention.ms") or _RETENTION_MS_DEFAULT)
    age_ms = int(time.time() * 1000) - oldest_ms
    if "delete" not in config.get("cleanup.policy", "delete") or not 0 <= retention_ms < age_ms:
        return None
    source = "retention.ms" if config else "assumed; grant DESCRIBE_CONFIGS to have it checked"
    oldest = datetime.fromtimestamp(oldest_ms // 1000, UTC)
    span = str(timedelta(seconds=retention_ms // 1000)).removesuffix(", 0:00:00")
    return TimestampsAtRisk(
        f"{sink_title(sink)}: the column 'timestamp' gives a record the time {oldest}, but topic"
        f" {topic} keeps records for only {span} ({source}). Kafka may delete such records before"
        " any consumer reads them. Raise the topic's retention.ms, or pass metadata= without"
        " 'timestamp', so that records get the time of sending."
    )


def _listed(names: list[str]) -> str:
    return f"the column{'s' if len(names) > 1 else ''} {', '.join(map(repr, names))}"
