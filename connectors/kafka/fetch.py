"""Exact ranges of records, read by kafka-python's consumer, as rows of Spark's Kafka schema.
Sent to Spark's tasks by value, so it imports nothing of ours.
"""

from __future__ import annotations

import gc
import logging
import os
import re
import ssl
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from itertools import accumulate, groupby
from typing import Any, TypeAlias, TypeVar

import pyarrow

# ----------------------------------------------------------------------------
# Columns of a packet's records, without an object for each record. Sent to tasks by value: it uses
# nothing else of ours.
#
# A record, as the protocol has it (https://kafka.apache.org/documentation/#record), numbers as
# zigzag varints: length, attributes (a byte), time and offset since the packet's, length of the
# key, key, length of the value, value, count of headers, and for each the lengths and bytes of its
# name and value. What is not exactly so is left to kafka-python, whose word counts.

HEADERS = pyarrow.list_(pyarrow.struct([("key", pyarrow.string()), ("value", pyarrow.binary())]))
# Arrow's offsets.
_BYTES_MAX = 2**31 - 1
_LOG_APPEND_TIME = 1
# Of 32 and of 64 bits.
_INT, _LONG = (rb"([\x80-\xff]{0,%d}[\x00-\x7f])" % more for more in (4, 9))
# Without a key, -1, the length of the value; else that of the key. Taking four numbers at a time
# and working each out once is what makes it quick.
_start_of = re.compile(
    rb"%b[\x00-\x7f]%b%b(?:\x01%b|%b)" % (_INT, _LONG, _INT, _INT, _INT), re.DOTALL
).match
_number_at = re.compile(_INT, re.DOTALL).match


class _Numbers(dict[bytes, int]):
    """Varints, each worked out once; of long ones there are too many to keep."""

    def __missing__(self, digits: bytes) -> int:
        raw = sum((digit & 0x7F) << 7 * at for at, digit in enumerate(digits))
        number = (raw >> 1) ^ -(raw & 1)
        if len(digits) < 3:
            self[digits] = number
        return number

    def __reduce__(self) -> Any:
        return type(self), ()


_numbers = _Numbers()


@dataclass(frozen=True, slots=True)
class Columns:
    """Records one after the other, a column for each thing that they have. `times` are in
    milliseconds, as they were sent."""

    offsets: list[int]
    times: list[int]
    time_types: list[int]
    keys: pyarrow.Array
    values: pyarrow.Array
    headers: pyarrow.Array

    def __len__(self) -> int:
        return len(self.offsets)


def parse_columns(packet: Any, start: int, end: int) -> Columns | None:
    """Of the records with offsets from `start` to before `end` in kafka-python's packet; None if it
    is not as it should be, or kafka-python's are not as they were."""
    try:
        packet._maybe_uncompress()
        data, at = bytes(packet._buffer), packet._pos
        if len(data) > _BYTES_MAX:
            return None
        return _Opening(data).columns(packet, at, start, end)
    except (AttributeError, LookupError, ValueError):
        return None


class _Pieces:
    """Pieces of the data in their order: every second one of those that end at the `ends`, but null
    where they are `absent`."""

    __slots__ = ("absent", "ends")

    def __init__(self) -> None:
        self.ends = [0]
        self.absent: list[int] = []

    def add(self, at: int, length: int) -> int:
        """Where it ends. A length of -1 stands for null; ValueError for one below."""
        if length < 0:
            if length < -1:
                raise ValueError(length)
            self.absent.append(len(self.ends) // 2)
            length = 0
        over = at + length
        self.ends += (at, over)
        return over

    def array(self, data: pyarrow.Buffer) -> pyarrow.Array:
        """They themselves, copied by Arrow: an object for each would take longer than all else."""
        count = len(self.ends) // 2
        if len(self.absent) == count:
            return pyarrow.nulls(count, pyarrow.binary())
        buffers = [None, pyarrow.array(self.ends, pyarrow.int32()).buffers()[1], data]
        every = pyarrow.BinaryArray.from_buffers(pyarrow.binary(), 2 * count, buffers)
        chosen: list[int | None] = list(range(1, 2 * count, 2))
        for number in self.absent:
            chosen[number] = None
        return every.take(pyarrow.array(chosen, pyarrow.int64()))


class _Opening:
    """Goes through the data of one packet. What is odd is a ValueError or a LookupError."""

    def __init__(self, data: bytes) -> None:
        self._data = data
        self._offsets: list[int] = []
        self._times: list[int] = []
        self._keys, self._values = _Pieces(), _Pieces()
        self._names, self._contents = _Pieces(), _Pieces()
        self._header_counts: list[int] = []

    def columns(self, packet: Any, at: int, start: int, end: int) -> Columns:
        """What is found from `at` on."""
        self._records(packet, at, start, end)
        count, kind = len(self._offsets), packet.timestamp_type
        times = self._times
        if kind == _LOG_APPEND_TIME:
            times = [packet.max_timestamp] * count
        data = pyarrow.py_buffer(self._data)
        keys, values = self._keys.array(data), self._values.array(data)
        return Columns(self._offsets, times, [kind] * count, keys, values, self._headers(data))

    def _records(self, packet: Any, at: int, start: int, end: int) -> None:
        data, numbers, base, last = self._data, _numbers, packet.base_offset, -1
        first_time = packet.first_timestamp
        for _ in range(packet.records_count):
            found = _start_of(data, at)
            if found is None:
                raise ValueError(at)
            length, since, delta, value, key = found.groups()
            over, offset = found.end(1) + numbers[length], base + numbers[delta]
            if offset <= last or over < found.end():
                raise ValueError(at)
            if offset >= end:
                return
            if offset >= start:
                self._offsets.append(offset)
                self._times.append(first_time + numbers[since])
                if self._body(found.end(), key, value) != over:
                    raise ValueError(at)
            at, last = over, offset
        if at != len(data):
            raise ValueError(at)

    def _body(self, at: int, key: bytes | None, value: bytes | None) -> int:
        """Takes a record's key, value and headers, of which one length was found; where it ends."""
        if value is None:
            assert key is not None, "it is one of the two"
            at = self._keys.add(at, _numbers[key])
            at, length = self._length(at)
        else:
            self._keys.add(at, -1)
            length = _numbers[value]
        at = self._values.add(at, length)
        if self._data[at]:
            return self._some_headers(at)
        self._header_counts.append(0)
        return at + 1

    def _some_headers(self, at: int) -> int:
        at, count = self._length(at)
        if count < 0:
            raise ValueError(count)
        self._header_counts.append(count)
        for _ in range(count):
            at, length = self._length(at)
            if length < 0:
                raise ValueError(length)
            at = self._names.add(at, length)
            at = self._contents.add(*self._length(at))
        return at

    def _length(self, at: int) -> tuple[int, int]:
        """Where what follows begins, and how long it is."""
        found = _number_at(self._data, at)
        if found is None:
            raise ValueError(at)
        return found.end(), _numbers[found[1]]

    def _headers(self, data: pyarrow.Buffer) -> pyarrow.Array:
        """Null for a record without. ArrowInvalid, a ValueError, for a name that is no UTF-8."""
        counts = self._header_counts
        if not any(counts):
            return pyarrow.nulls(len(counts), HEADERS)
        names = self._names.array(data).cast(pyarrow.string())
        fields = list(HEADERS.value_type)
        every = pyarrow.StructArray.from_arrays([names, self._contents.array(data)], fields=fields)
        ends = pyarrow.array(list(accumulate(counts, initial=0)), pyarrow.int32())
        none = pyarrow.array([count == 0 for count in counts])
        return pyarrow.ListArray.from_arrays(ends, every, HEADERS, mask=none)


# ----------------------------------------------------------------------------
# Packets: records that a producer sent as one (the protocol's RecordBatch), taken from
# kafka-python's consumer unopened. Sent to tasks by value, with `columns` and nothing else of ours.
#
# Fetching, sessions, leaders, checksums and aborted transactions stay kafka-python's. What it takes
# long for, 8 µs of a core for a record of 100 bytes, is an object for each record, piece by piece.
# So a packet goes on whole, and `columns` opens it: 2 µs. This needs a place inside kafka-python.
# Where it is not as in version 3.0.12, records come one by one, as it gives them: slower, and the
# same.

# The protocol's own, since 2017; packets of older ones are opened by kafka-python.
_FORMAT = 2
# So few records are as quick one by one.
_FEW = 16


class Packet:
    """All records of one packet, in the place of a record: kafka-python looks at its size, and at
    the offset, which is the last one's, for where to go on. `inner` is kafka-python's."""

    __slots__ = ("inner",)

    checksum = key = timestamp = timestamp_type = None
    headers = ()

    def __init__(self, inner: Any) -> None:
        self.inner = inner

    def __len__(self) -> int:
        return self.size_in_bytes

    @property
    def size_in_bytes(self) -> int:
        """Of all records."""
        return int(self.inner.size_in_bytes)

    @property
    def offset(self) -> int:
        """The last one that it covers, whether there is a record at it or not."""
        return int(self.inner.last_offset)

    @property
    def value(self) -> Packet:
        """Itself: what is handed on."""
        return self

    def validate_crc(self) -> bool:
        """It was validated as a whole."""
        return True


def keep_packets(consumer: Any) -> None:
    """Let this consumer give `ConsumerRecord`s whose value is a Packet, where it can."""
    fetcher = getattr(consumer, "_fetcher", None)
    original = getattr(fetcher, "PartitionRecords", None)
    if fetcher is None or not hasattr(original, "_unpack_records"):
        return

    class Unopened(original):  # type: ignore[misc, valid-type]
        """Of one fetch and partition."""

        def _unpack_records(self, tp: Any, records: Any, *others: Any) -> Any:
            return super()._unpack_records(tp, _Packets(records), *others)

    fetcher.PartitionRecords = Unopened


def open_packet(record: Any, start: int, end: int) -> Iterator[Any]:
    """The records from `start` to before `end` of what a consumer gave: Columns of many, or
    kafka-python's own, or none. Raises what kafka-python does, behind what comes before it."""
    packet = record.value.inner if isinstance(record.value, Packet) else None
    if packet is None:
        found = iter([record])
    elif packet.base_offset >= end or packet.last_offset < start:
        return
    else:
        whole = parse_columns(packet, start, end) if packet.records_count >= _FEW else None
        if whole is not None:
            if len(whole):
                yield whole
            return
        found = iter(packet)
    for one in found:
        if one.offset >= end:
            return
        if one.offset >= start:
            yield one


def last_offset(one: Any) -> int:
    """Of Columns, or of one of kafka-python's records."""
    return int(one.offsets[-1] if isinstance(one, Columns) else one.offset)


class _Packets:
    """What has come for one partition."""

    def __init__(self, records: Any) -> None:
        self._records = records

    def next_batch(self) -> Any:
        """The next one; one that holds a marker of transactions as it is."""
        found = self._records.next_batch()
        if found is None or found.magic != _FORMAT or found.is_control_batch:
            return found
        return _Whole(found)


class _Whole:
    """Kafka-python's, but for what it says when it is asked for its records."""

    def __init__(self, inner: Any) -> None:
        self._inner = inner

    def __getattr__(self, name: str) -> Any:
        return getattr(self._inner, name)

    def __iter__(self) -> Iterator[Packet]:
        return iter([Packet(self._inner)])


# ----------------------------------------------------------------------------
# Records as rows, with the schema of Spark's own Kafka source. Sent to tasks by value, with
# `columns` and nothing else of ours.

_One = TypeVar("_One")
_TIME = "timestamp"
# What microseconds have room for.
_MILLISECONDS_MAX = (2**63 - 1) // 1000
# Chunks are joined up to here. One of Arrow's columns takes 2 GiB and no more, which a fetch of
# 256 KiB may be, where it is well compressed.
CHUNK_BYTES_MAX = 2**26

SCHEMA = pyarrow.schema(
    [
        ("key", pyarrow.binary()),
        ("value", pyarrow.binary()),
        ("topic", pyarrow.string()),
        ("partition", pyarrow.int32()),
        ("offset", pyarrow.int64()),
        (_TIME, pyarrow.timestamp("us", tz="UTC")),
        ("timestampType", pyarrow.int32()),
        ("headers", HEADERS),
    ]
)


class Unreadable(Exception):
    """A record that no row can hold: topic, partition, offset, and why."""

    def __str__(self) -> str:
        return "<unreadable record: {}:{}@{} {}>".format(*self.args)


def to_chunks(records: Sequence[Any], topic: str, partition: int) -> Iterator[pyarrow.RecordBatch]:
    """A row for each record of one partition: of Columns, and of kafka-python's own. In one chunk,
    unless they are large.

    A record without headers has null for them, as in Spark. Unreadable."""
    chunks = (_chunk(one, topic, partition) for one in _columns(records))
    for some in _together(chunks, lambda chunk: chunk.nbytes):
        if len(some) == 1:
            yield some[0]
        else:
            yield from pyarrow.Table.from_batches(some, SCHEMA).combine_chunks().to_batches()


def _columns(records: Sequence[Any]) -> Iterator[Columns]:
    for in_columns, some in groupby(records, lambda one: isinstance(one, Columns)):
        if in_columns:
            yield from some
        else:
            yield from map(_gathered, _together(some, _size))


def _together(all_: Iterable[_One], size_of: Callable[[_One], int]) -> Iterator[list[_One]]:
    """In their order, as many at a time as are not larger together than CHUNK_BYTES_MAX; one that
    is larger by itself alone."""
    some: list[_One] = []
    total = 0
    for one in all_:
        size = size_of(one)
        if some and total + size > CHUNK_BYTES_MAX:
            yield some
            some, total = [], 0
        some.append(one)
        total += size
    if some:
        yield some


def _size(record: Any) -> int:
    headers = sum(len(name) + len(value or b"") for name, value in record.headers)
    return len(record.key or b"") + len(record.value or b"") + headers


def _gathered(records: Sequence[Any]) -> Columns:
    return Columns(
        [record.offset for record in records],
        [record.timestamp for record in records],
        [record.timestamp_type for record in records],
        pyarrow.array([record.key for record in records], pyarrow.binary()),
        pyarrow.array([record.value for record in records], pyarrow.binary()),
        _headers(records),
    )


def _chunk(columns: Columns, topic: str, partition: int) -> pyarrow.RecordBatch:
    count = len(columns)
    found = [
        columns.keys,
        columns.values,
        pyarrow.repeat(pyarrow.scalar(topic, pyarrow.string()), count),
        pyarrow.repeat(pyarrow.scalar(partition, pyarrow.int32()), count),
        pyarrow.array(columns.offsets, pyarrow.int64()),
        _moments(columns, topic, partition),
        pyarrow.array(columns.time_types, pyarrow.int32()),
        columns.headers,
    ]
    return pyarrow.RecordBatch.from_arrays(found, schema=SCHEMA)


def _moments(columns: Columns, topic: str, partition: int) -> pyarrow.Array:
    try:
        milliseconds = pyarrow.array(columns.times, pyarrow.int64())
        return milliseconds.cast(pyarrow.timestamp("ms", tz="UTC")).cast(SCHEMA.field(_TIME).type)
    except (pyarrow.ArrowInvalid, OverflowError):
        # Producers send what they like: nanoseconds, too.
        for offset, time_ in zip(columns.offsets, columns.times, strict=True):
            if abs(time_ or 0) > _MILLISECONDS_MAX:
                why = f"has the timestamp {time_}, which is out of range for milliseconds"
                raise Unreadable(topic, partition, offset, why) from None
        raise


def _headers(records: Sequence[Any]) -> pyarrow.Array:
    if not any(record.headers for record in records):
        return pyarrow.nulls(len(records), HEADERS)
    rows = [
        [{"key": name, "value": value} for name, value in record.headers] or None
        for record in records
    ]
    return pyarrow.array(rows, HEADERS)


# ----------------------------------------------------------------------------
# How a client logs in, made ready where it connects: TLS from the texts of files, which tasks do
# not have, and nothing of a log-in in a log. Sent to tasks by value: it uses nothing else of ours.

# Options of ours, which kafka-python does not know: what the context of TLS is made of.
TLS = "tls_"
# Where kafka-python shows each message at DEBUG: names and passwords of PLAIN, proofs of SCRAM.
_LOGGERS = ("kafka.net.connection", "kafka.protocol.parser")
_HIDDEN = "(a log-in)"
# Where a request says what it is, behind its length, and what a log-in says there.
_KIND, _SASL_AUTHENTICATE = slice(4, 6), b"\0\x24"


class Unfit(Exception):
    """A text that TLS cannot use: the option that gave it, and why."""


def ready_options(options: Mapping[str, Any]) -> dict[str, Any]:
    """The options for a client that connects here. Unfit."""
    silence_logins()
    given = {name: value for name, value in options.items() if not name.startswith(TLS)}
    tls = {name.removeprefix(TLS): options[name] for name in options.keys() - given.keys()}
    if tls:
        given["ssl_context"] = tls_context(tls)
    return given


def tls_context(tls: Mapping[str, Any]) -> ssl.SSLContext:
    """As kafka-python would make it of its files; revocation and ciphers too, of which it has the
    options and no more. `tls`: texts `ca`, `chain`, `key` and `crl`; `password`, `ciphers`,
    `check_hostname`. What is None is not there."""
    made = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    made.minimum_version = ssl.TLSVersion.TLSv1_2
    made.check_hostname = tls["check_hostname"]
    if tls["ciphers"] is not None:
        _try("ssl_ciphers", made.set_ciphers, tls["ciphers"])
    if tls["ca"] is None:
        made.load_default_certs()
    else:
        _try("ssl_cafile", made.load_verify_locations, None, None, tls["ca"])
    if tls["crl"] is not None:
        with _as_file(tls["crl"]) as path:
            _try("ssl_crlfile", made.load_verify_locations, path)
        made.verify_flags |= ssl.VERIFY_CRL_CHECK_LEAF
    if tls["chain"] is not None:
        with _as_file(f"{tls['chain']}\n{tls['key']}") as path:
            # Without a password OpenSSL would ask for one at the terminal, and wait.
            password = tls["password"] or ""
            _try(
                "ssl_certfile, ssl_keyfile, ssl_password",
                made.load_cert_chain,
                path,
                None,
                password,
            )
    return made


def silence_logins() -> None:
    """Keep log-ins out of kafka-python's logs in this process."""
    for name in _LOGGERS:
        logger = logging.getLogger(name)
        if not any(
            getattr(one, "__name__", "") == without_log_in.__name__ for one in logger.filters
        ):
            logger.addFilter(without_log_in)


def without_log_in(record: logging.LogRecord) -> bool:
    """A filter of logs: messages of a log-in are not shown."""
    if isinstance(record.args, tuple):
        record.args = tuple(_HIDDEN if _is_log_in(one) else one for one in record.args)
    return True


def _is_log_in(value: Any) -> bool:
    if isinstance(value, bytes | bytearray):
        return bytes(value[_KIND]) == _SASL_AUTHENTICATE
    return type(value).__name__.startswith("SaslAuthenticate")


def _try(option: str, load: Any, *values: Any) -> None:
    try:
        load(*values)
    except (ssl.SSLError, ValueError) as error:
        raise Unfit(option, getattr(error, "reason", None) or str(error)) from None


@contextmanager
def _as_file(text: str) -> Iterator[str]:
    """A file for OpenSSL, which takes nothing else, with a private key in it: in memory where the
    system has such files, else one that only we may read."""
    if hasattr(os, "memfd_create"):
        number = os.memfd_create("tls")
        with os.fdopen(number, "w") as stream:
            stream.write(text)
            stream.flush()
            yield f"/proc/self/fd/{number}"
        return
    with tempfile.TemporaryDirectory() as folder:
        path = os.path.join(folder, "tls.pem")
        with open(path, "w") as stream:
            stream.write(text)
        yield path


# ----------------------------------------------------------------------------
# Records of planned ranges, by kafka-python's consumer: each range whole, or an error. Runs in the
# driver and in tasks, to which it is sent by value, with `login`, `packets` and `columns`.
#
# A range ends where the consumer's position reaches its end, not after so many records: markers of
# transactions, aborted records and compaction leave offsets without one.

# Topic, partition, start, end.
Range: TypeAlias = tuple[str, int, int, int]

# Several fetches' worth, as rows are made of many records at once.
RECORDS_AT_ONCE = 10_000
# A poll gives records as soon as there are some. It waits only while the position moves over
# offsets without any, which nothing tells but the position.
POLL_MS = 20
# How long nothing may come before somebody looks why.
QUIET_S = 2.0
# What kafka-python says of a header's name. The records have passed their checksum, so another try
# gives the same.
_NOT_UTF8 = "UnicodeDecodeError"


class Stalled(Exception):
    """A range that comes no further: topic, partition, position, end."""


class Undecodable(Exception):
    """Records that kafka-python cannot unpack, in one of these places: (topic, partition, position,
    end). Where it polled them one by one it does not say in which. Its consumer is of no use any
    more."""

    def __str__(self) -> str:
        return "<undecodable records: {}:{}@{}-{}>".format(*self.args[0])


class Damaged(Undecodable):
    """Records that do not match their checksum, or are not as the protocol has them."""

    def __str__(self) -> str:
        return "<damaged records: {}:{}@{}-{}>".format(*self.args[0])


class Secret(str):
    """A word that shows itself to nobody who prints what it stands in."""

    __slots__ = ()

    def __repr__(self) -> str:
        return "'***'"


def open_consumer(options: Mapping[str, Any]) -> Any:
    """A consumer with those of the options that this version of kafka-python knows."""
    from kafka import KafkaConsumer

    known = KafkaConsumer.DEFAULT_CONFIG
    given = ready_options(options)
    consumer = KafkaConsumer(**{name: value for name, value in given.items() if name in known})
    keep_packets(consumer)
    return consumer


def fetch_ranges(
    consumer: Any,
    ranges: Sequence[Range],
    stall_timeout_s: float,
    when_quiet: Callable[[], None] = lambda: None,
) -> Iterator[tuple[int, list[Any]]]:
    """(number of its range, its next records, as `to_chunks` takes them), in order within each
    range; no two ranges are of one partition. `when_quiet` is asked now and then while nothing
    comes, and may raise.

    Raises Stalled, Undecodable, Damaged, and what kafka-python raises: OffsetOutOfRangeError for
    what is not there."""
    from kafka import TopicPartition

    numbers = {TopicPartition(topic, n): at for at, (topic, n, _, _) in enumerate(ranges)}
    assert len(numbers) == len(ranges), "a partition has one range at a time"
    ends = {place: ranges[at][3] for place, at in numbers.items()}
    consumer.assign(list(numbers))
    positions = {}
    for place, at in numbers.items():
        positions[place] = ranges[at][2]
        consumer.seek(place, positions[place])
    moved_s = looked_s = time.monotonic()
    while positions:
        for place, wanted in _polled(consumer, positions, ends):
            if wanted:
                yield numbers[place], wanted
        now_s = time.monotonic()
        if _advance(consumer, positions, ends):
            moved_s = looked_s = now_s
        elif now_s - moved_s > stall_timeout_s:
            place = min(positions)
            raise Stalled(place.topic, place.partition, positions[place], ends[place])
        elif now_s - looked_s > min(QUIET_S, stall_timeout_s / 2):
            looked_s = now_s
            when_quiet()


def _polled(
    consumer: Any, positions: Mapping[Any, int], ends: Mapping[Any, int]
) -> list[tuple[Any, list[Any]]]:
    """What has come, by place. Records have no cycles: the collector, which looks at each new one
    for them, took a tenth of the time."""
    from kafka.errors import CorruptRecordError

    # What comes one by one is unpacked when it is polled: none that no range is short of.
    short = max(ends[place] - position for place, position in positions.items())
    collects = gc.isenabled()
    gc.disable()
    try:
        polled = consumer.poll(timeout_ms=POLL_MS, max_records=min(short, RECORDS_AT_ONCE))
        return [
            (place, _wanted(place, records, positions[place], ends[place]))
            for place, records in polled.items()
        ]
    except CorruptRecordError as error:
        left = [(one.topic, one.partition, positions[one], ends[one]) for one in sorted(positions)]
        raise _kind(error)(*left) from None
    finally:
        if collects:
            gc.enable()


def _wanted(place: Any, records: Sequence[Any], start: int, end: int) -> list[Any]:
    from kafka.errors import CorruptRecordError

    found: list[Any] = []
    try:
        for record in records:
            # Those before an error stay: they say where it is.
            for one in open_packet(record, start, end):
                found.append(one)
    except CorruptRecordError as error:
        at = last_offset(found[-1]) + 1 if found else start
        if at >= end:
            return found  # it is behind them, and nobody's here
        raise _kind(error)((place.topic, place.partition, at, end)) from None
    return found


def _kind(error: Exception) -> type[Undecodable]:
    return Undecodable if _NOT_UTF8 in str(error) else Damaged


def _advance(consumer: Any, positions: dict[Any, int], ends: dict[Any, int]) -> bool:
    """Take over the consumer's positions; what has reached its end leaves. Has any moved?"""
    now = {place: consumer.position(place) for place in positions}
    moved = now != positions
    positions.clear()
    positions.update((place, at) for place, at in now.items() if at < ends[place])
    # Let go of, and not paused: kafka-python (3.0.12) sets aside what it has of a paused partition,
    # and may neither give nor fetch that again once it is resumed.
    if positions and len(positions) < len(now):
        consumer.assign(list(positions))
    return moved
