"""KafkaInput's arguments, checked: servers, topics, start, stop, decoding."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Any, TypeAlias

import pyarrow

from connectors.kafka import security
from connectors.kafka.fetch import SCHEMA
from connectors.kafka.offsets import Look, Offsets, PartitionLook, Position, TopicPosition
from connectors.kafka.schema import arrow_type, schema_of
from windowlog.errors import BadArgument

# ----------------------------------------------------------------------------
# What a KafkaInput may be told. BadArgument names the argument, its value and what is allowed; a
# value that may be secret is never shown.

_TOPIC = re.compile(r"[\w.-]{1,249}", re.ASCII)
_PORT = re.compile(r"[0-9]{1,5}")
_PORT_MAX = 65535
# Kafka finds no moment before it: the few numbers below 0 that it takes are words, as -1 for "the
# end".
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)

# What the promises rest on; the input sets them.
_OURS = frozenset(
    {
        "allow_auto_create_topics", "auto_offset_reset", "bootstrap_servers", "consumer_timeout_ms",
        "enable_auto_commit", "group_id", "group_instance_id", "isolation_level",
        "key_deserializer", "max_poll_records", "value_deserializer",
    }
)  # fmt: skip


def check_servers(value: Any) -> tuple[str, ...]:
    """HOST:PORT, several with commas between them, or a list of them."""
    given = value.split(",") if isinstance(value, str) else value
    fine = isinstance(given, Sequence) and bool(given)
    if not fine or not all(isinstance(one, str) and _is_server(one.strip()) for one in given):
        allowed = "Pass HOST:PORT, or a list of such addresses"
        shown = re.sub(r"[^/,'\"]*@", "***@", value if isinstance(value, str) else repr(value))
        raise BadArgument(argument="bootstrap_servers", value=shown, allowed=allowed)
    return tuple(one.strip() for one in given)


def _is_server(text: str) -> bool:
    host, _, port = text.rpartition(":")
    # Without a name and password before the host: they would be shown.
    fine = bool(host) and "@" not in host and "/" not in host
    return fine and _PORT.fullmatch(port) is not None and 1 <= int(port) <= _PORT_MAX


def check_topics(topics: Any, pattern: Any) -> tuple[tuple[str, ...], re.Pattern[str] | None]:
    """Names, or a regular expression that matches whole names; one of the two."""
    if (topics is None) == (pattern is None):
        allowed = "Pass exactly one of topics=[NAME, ...] and pattern=REGEX"
        raise BadArgument(argument="topics", value=topics, allowed=allowed)
    if pattern is not None:
        return (), _compiled(pattern)
    given = [topics] if isinstance(topics, str) else topics
    fine = isinstance(given, Sequence) and len(given) > 0
    if not fine or not all(isinstance(one, str) and _TOPIC.fullmatch(one) for one in given):
        allowed = (
            "Pass one or more topic names of up to 249 letters, digits, dots, underscores and"
            " hyphens"
        )
        raise BadArgument(argument="topics", value=topics, allowed=allowed)
    return tuple(sorted(set(given))), None


def _compiled(pattern: Any) -> re.Pattern[str]:
    # One for bytes would match no name, and only say so once there are names.
    if isinstance(getattr(pattern, "pattern", pattern), str):
        with suppress(re.error):
            return re.compile(pattern)
    allowed = "Pass a valid regular expression as a string"
    raise BadArgument(argument="pattern", value=pattern, allowed=allowed)


def check_moment_or_offsets(argument: str, value: Any, allowed: str) -> datetime | Offsets:
    """A moment with its time zone, or offsets by topic and partition."""
    if isinstance(value, datetime) and value.tzinfo is not None:
        if value < _EPOCH:
            allowed = "Kafka cannot look up timestamps before 1970. Pass a later one"
            raise BadArgument(argument=argument, value=value, allowed=allowed)
        return value
    if isinstance(value, Mapping) and value and all(map(_are_offsets, value.items())):
        return {topic: dict(offsets) for topic, offsets in value.items()}
    raise BadArgument(argument=argument, value=value, allowed=allowed)


def _are_offsets(item: tuple[Any, Any]) -> bool:
    topic, offsets = item
    if not isinstance(topic, str) or not isinstance(offsets, Mapping):
        return False
    numbers = [*offsets.keys(), *offsets.values()]
    return all(isinstance(n, int) and not isinstance(n, bool) and n >= 0 for n in numbers)


def check_choice(argument: str, value: Any, choices: tuple[str, ...]) -> str:
    """One of the choices."""
    if value not in choices:
        allowed = f"Supported values: {', '.join(map(repr, choices))}"
        raise BadArgument(argument=argument, value=value, allowed=allowed)
    return str(value)


def check_number(argument: str, value: Any, low: float, high: float) -> float:
    """A number between two; a whole one where `low` is whole."""
    kind = int if isinstance(low, int) else int | float
    if isinstance(value, bool) or not isinstance(value, kind) or not low <= value <= high:
        what = "a whole number" if isinstance(low, int) else "a number of seconds"
        allowed = f"Pass {what} from {low:.0f} to {high:.0f}"
        raise BadArgument(argument=argument, value=value, allowed=allowed)
    return value


def check_client(value: Any) -> dict[str, Any]:
    """Options in kafka-python's own names. Only names are ever shown."""
    if value is None:
        return {}
    if not isinstance(value, Mapping) or not all(isinstance(name, str) for name in value):
        allowed = "Pass a dict of kafka-python options, such as {'security_protocol': 'SASL_SSL'}"
        raise BadArgument(argument="client", value=type(value).__name__, allowed=allowed)
    ours = sorted(_OURS & value.keys())
    if ours:
        allowed = (
            "Remove these options. The input sets them itself, because its guarantees depend on"
            " them"
        )
        raise BadArgument(argument="client", value=ours, allowed=allowed)
    return dict(value)


# ----------------------------------------------------------------------------
# What becomes of keys and values: the arguments, checked, and the columns they lead to.

BYTES, UTF8, JSON = "bytes", "utf8", "json"
# As JSON says it, too.
NOT_UTF8 = " is not UTF-8"
_FAIL, _SET_ASIDE = "fail", "set_aside"
# More in one window are seldom bad records, and mostly a schema that is not the topic's.
MAX_REJECTS = 100
# More than any window has.
_MAX_REJECTS_MAX = 2**31 - 1

# A record that is set aside, as it is in the topic, and why.
REJECTS = pyarrow.schema(
    [
        *(SCHEMA.field(name) for name in ("topic", "partition", "offset")),
        *(SCHEMA.field(name) for name in ("timestamp", "timestampType")),
        ("reason", pyarrow.string()),
        *(SCHEMA.field(name) for name in ("key", "value", "headers")),
    ]
)


@dataclass(frozen=True, slots=True)
class Decoding:
    """`key` is BYTES or UTF8, `value` these or JSON, and then `schema` a struct in Spark's JSON.
    `max_rejects`: how many of one window are set aside at most."""

    key: str = BYTES
    value: str = BYTES
    schema: dict[str, Any] | None = None
    sets_aside: bool = False
    max_rejects: int = MAX_REJECTS

    @property
    def active(self) -> bool:
        """Is there anything to decode?"""
        return self.key != BYTES or self.value != BYTES

    @property
    def rows(self) -> pyarrow.Schema:
        """The columns of what could be decoded."""
        types = {"key": self._type(self.key), "value": self._type(self.value)}
        return pyarrow.schema(
            [field.with_type(types.get(field.name, field.type)) for field in SCHEMA]
        )

    def _type(self, how: str) -> pyarrow.DataType:
        if how == JSON:
            return arrow_type(self.schema)
        return pyarrow.string() if how == UTF8 else pyarrow.binary()


def checked_decoding(
    key: Any, value: Any, schema: Any, on_bad_record: Any, max_rejects: Any = MAX_REJECTS
) -> Decoding:
    """What the arguments say, or BadArgument."""
    key = check_choice("key", key, (BYTES, UTF8))
    value = check_choice("value", value, (BYTES, UTF8, JSON))
    what = check_choice("on_bad_record", on_bad_record, (_FAIL, _SET_ASIDE))
    most = int(check_number("max_rejects", max_rejects, 1, _MAX_REJECTS_MAX))
    if (schema is not None) != (value == JSON):
        allowed = "Pass schema= and value='json' together, or neither of them"
        raise BadArgument(argument="schema", value=schema, allowed=allowed)
    kind = None if schema is None else schema_of(schema)
    found = Decoding(key, value, kind, what == _SET_ASIDE, most)
    if found.sets_aside and not found.active:
        allowed = (
            "Nothing is decoded, so nothing can be set aside. Also pass value='utf8',"
            " value='json' or key='utf8'"
        )
        raise BadArgument(argument="on_bad_record", value=what, allowed=allowed)
    return found


# ----------------------------------------------------------------------------
# What a KafkaInput was told, checked.

READERS = ("auto", "driver", "executors", "spark")
FALLBACKS = ("earliest", "latest")
# A plan of some 700 ranges, far below what the log takes.
MAX_RECORDS_PER_WINDOW_MAX = 64 * 2**20
STALL_TIMEOUT_S_MIN, STALL_TIMEOUT_S_MAX = 1.0, 3600.0

# "earliest", "latest", "group", a moment, or offsets.
Start: TypeAlias = "str | datetime | Offsets"
Stop: TypeAlias = "datetime | Offsets | None"


@dataclass(frozen=True, slots=True)
class Settings:
    """The checked arguments. `client` holds secrets: it is in no repr."""

    servers: tuple[str, ...]
    topics: tuple[str, ...]
    pattern: re.Pattern[str] | None
    start: Start
    fallback: str
    stop_at: Stop
    max_records_per_window: int
    group_id: str | None
    reader: str
    stall_timeout_s: float
    client: Mapping[str, Any] = field(repr=False)
    decoding: Decoding = field(default_factory=Decoding)

    @property
    def place(self) -> str:
        """Which topics are read, for people. Not where: a cluster is known by its id."""
        if self.pattern is not None:
            return f"topics like {self.pattern.pattern}"
        return f"topic{'s' if len(self.topics) > 1 else ''} {', '.join(self.topics)}"

    def reads(self, topic: str) -> bool:
        """Whether the topic is one of those that are read."""
        pattern = self.pattern
        return topic in self.topics if pattern is None else pattern.fullmatch(topic) is not None

    def clash(self, other: Settings) -> str | None:
        """Why the other one cannot be beside this one; None if it can."""
        group, same = self.group_id, self._shared(other)
        if group is None or group != other.group_id or same is None:
            return None
        if not set(self.servers) & set(other.servers):
            return None
        return (
            f"Give this input its own group_id: another input also uses {group!r} and may read"
            f" {same}, so they would overwrite each other's offsets"
        )

    def _shared(self, other: Settings) -> str | None:
        """What both read, or may read; None if nothing."""
        both = [name for name in self.topics if other.reads(name)]
        both += [name for name in other.topics if self.reads(name)]
        if not both and self.pattern is not None and other.pattern is not None:
            return "a topic that both patterns match"
        return f"topic {both[0]}" if both else None

    @property
    def where(self) -> str:
        """The brokers, for messages."""
        return ",".join(self.servers)


def checked_settings(
    *,
    bootstrap_servers: Any,
    topics: Any,
    pattern: Any,
    start: Any,
    fallback: Any,
    stop_at: Any,
    max_records_per_window: Any,
    group_id: Any,
    reader: Any,
    stall_timeout_s: Any,
    client: Any,
    decoding: Decoding,
) -> Settings:
    """The settings, or BadArgument."""
    names, compiled = check_topics(topics, pattern)
    group = _group(group_id)
    reads_by = check_choice("reader", reader, READERS)
    for argument, value in (("start", start), ("stop_at", stop_at)):
        _check_names(argument, value, names, compiled)
    seconds = STALL_TIMEOUT_S_MIN, STALL_TIMEOUT_S_MAX
    return Settings(
        servers=check_servers(bootstrap_servers),
        topics=names,
        pattern=compiled,
        start=_start(start, group),
        fallback=check_choice("fallback", fallback, FALLBACKS),
        stop_at=_stop(stop_at),
        max_records_per_window=int(
            check_number(
                "max_records_per_window", max_records_per_window, 1, MAX_RECORDS_PER_WINDOW_MAX
            )
        ),
        group_id=group,
        reader=reads_by,
        stall_timeout_s=check_number("stall_timeout_s", stall_timeout_s, *seconds),
        client=_client(client, reads_by),
        decoding=decoding,
    )


def _client(value: Any, reader: str) -> dict[str, Any]:
    client = check_client(value)
    security.check_security(client, reader)
    return client


def _check_names(
    argument: str, value: Any, names: tuple[str, ...], pattern: re.Pattern[str] | None
) -> None:
    """Offsets of a topic that is not read would mean nothing."""
    for topic in value if isinstance(value, Mapping) else ():
        known = topic in names if pattern is None else pattern.fullmatch(str(topic))
        if not known:
            allowed = "The input does not read this topic. Correct its name, or remove its offsets"
            raise BadArgument(argument=argument, value=topic, allowed=allowed)


def _group(value: Any) -> str | None:
    if value is not None and (not isinstance(value, str) or not value.strip()):
        raise BadArgument(argument="group_id", value=value, allowed="Pass a group name, or None")
    return value


def _start(value: Any, group_id: str | None) -> Start:
    if isinstance(value, str) and value == "group" and group_id is None:
        raise BadArgument(
            argument="start", value=value, allowed="Also pass group_id=, to name the group"
        )
    if isinstance(value, str) and value in ("earliest", "latest", "group"):
        return value
    allowed = (
        "Pass 'earliest', 'latest', 'group', a datetime with a time zone,"
        " or {topic: {partition: offset}}"
    )
    return check_moment_or_offsets("start", value, allowed)


def _stop(value: Any) -> Stop:
    if value is None:
        return None
    allowed = "Pass a datetime with a time zone, or {topic: {partition: offset}}"
    return check_moment_or_offsets("stop_at", value, allowed)


# ----------------------------------------------------------------------------
# Where the first window starts. Pure: what has to be asked for is handed in.


def first_position(settings: Settings, look: Look, asked: Offsets) -> Position:
    """The first offset of every partition that is there. `asked` are the offsets that belong to the
    moment `start`, or that the group has committed."""
    start = settings.start
    if isinstance(start, str) and start != "group":
        return _position(look, {}, start)
    if isinstance(start, datetime):
        # Nothing that young is there yet: what comes is younger.
        return _position(look, asked, "latest")
    if start == "group":
        return _position(look, asked, settings.fallback)
    assert not isinstance(start, str)
    _check(settings, start, look)
    return _position(look, start, settings.fallback)


def milliseconds(moment: datetime) -> int:
    """A moment as Kafka counts: milliseconds since 1970, rounded up, so that nothing older is
    taken for it."""
    return -int(-moment.timestamp() * 1000 // 1)


def _check(settings: Settings, offsets: Offsets, look: Look) -> None:
    for topic, partitions in offsets.items():
        if topic in settings.topics and topic not in look.topics:
            continue  # TopicMissing, if a second look says so too
        there = len(look.topics[topic].partitions) if topic in look.topics else 0
        wrong = [number for number in partitions if number >= there]
        if wrong or not there:
            allowed = f"Pass offsets of existing partitions only: topic {topic} has {there}"
            raise BadArgument(argument="start", value={topic: wrong}, allowed=allowed)


def _position(look: Look, given: Offsets, otherwise: str) -> Position:
    def at(topic: str, number: int, partition: PartitionLook) -> int:
        end = partition.earliest if otherwise == "earliest" else partition.stable
        return given.get(topic, {}).get(number, end)

    topics = {
        name: TopicPosition(
            topic.id, tuple(at(name, n, partition) for n, partition in enumerate(topic.partitions))
        )
        for name, topic in look.topics.items()
    }
    return Position(look.cluster, topics)
