"""The errors and warnings of KafkaSink.

KitError
├── SinkUnavailable    KF30  no broker answered in time (transient)
├── SinkRefused        KF31  a missing topic, permission or package, or a wrong setting
├── ColumnsUnsuitable  KF32  the frame's columns cannot become records
└── RecordUnsuitable   KF33  a row cannot become a record that the topic takes

The other classes are warnings.
"""

from __future__ import annotations

from windowed_base.messages.errors import KitError, KitWarning


class SinkUnavailable(KitError):
    """Sink {sink}: {what} failed at {servers} ({tried}): {reason}. Check that the brokers are
    running and that bootstrap_servers is correct. No {words.window} was partly committed, and
    {words.next_replays} an unfinished one."""

    code = "KF30"
    passing = True


class SinkRefused(KitError):
    """Sink {sink} cannot write to Kafka at {servers}: {reason}. No records were committed.
    {remedy}"""

    code = "KF31"


class ColumnsUnsuitable(KitError):
    """Sink {sink} cannot make Kafka records of these columns: {findings}. No records were sent.
    Select, rename or cast the columns {words.in_transform}."""

    code = "KF32"


class RecordUnsuitable(KitError):
    """Sink {sink} cannot write {window_id:window}: {reason}. None of its records were committed.
    {remedy}, then {words.replay}."""

    code = "KF33"


class TakenAsMetadata(KitWarning):
    """A column is left out of the encoded value only because of its name."""


class ValueWrapped(KitWarning):
    """A decoded value is encoded together with the columns that say where it came from."""


class ColumnsNotSent(KitWarning):
    """A sink that sends the column `value` gets other columns with data."""


class TimestampsAtRisk(KitWarning):
    """A topic may delete records at once because of their timestamps, or replaces those."""


class KeySchemaChanged(KitWarning):
    """Avro keys get another schema id than the topic's earlier keys, and so other bytes."""
