"""The three readers of a plan: in the driver, in executors, and Spark's own Kafka source."""

from __future__ import annotations

import json
import logging
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import reduce
from typing import TYPE_CHECKING, Any

import pyarrow

from connectors.kafka import offsets, security
from connectors.kafka.client import A_READ, Client, Connection, consumer_options
from connectors.kafka.decode import explain_read_error
from connectors.kafka.errors import ReadStalled
from connectors.kafka.fetch import (
    SCHEMA,
    Range,
    Stalled,
    Undecodable,
    Unreadable,
    fetch_ranges,
    to_chunks,
)
from connectors.kafka.offsets import OffsetRange
from connectors.kafka.settings import Settings
from connectors.tasks import Chunks, split_evenly
from windowlog.access.spark import without_jvm_logs
from windowlog.errors import BadArgument

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, DataFrameReader, SparkSession

    from windowlog.contracts import Frame

logger = logging.getLogger(__name__)


# ----------------------------------------------------------------------------
# Ways from ranges to rows, with the same rows and schema.

# Ranges share a task up to about so many records: 300,000 of them are read in a second of a core,
# and a task costs 0.1 s.
TASK_RECORDS = 100_000


def read_in_driver(
    consumer: Any,
    pieces: Sequence[OffsetRange],
    stall_timeout_s: float,
    when_quiet: Callable[[], None],
) -> pyarrow.Table:
    """The rows of all ranges in their order, all partitions at a time. Errors as in
    `fetch_ranges`."""
    whole = join_ranges(pieces)
    found = [Chunks(SCHEMA) for _ in whole]
    for numbers in in_rounds(whole):
        ranges = [as_range(whole[number]) for number in numbers]
        for at, records in fetch_ranges(consumer, ranges, stall_timeout_s, when_quiet):
            topic, partition, _, _ = ranges[at]
            for chunk in to_chunks(records, topic, partition):
                found[numbers[at]].add(chunk)
    return pyarrow.Table.from_batches([chunk for one in found for chunk in one.all()], SCHEMA)


def group_for_tasks(pieces: Sequence[OffsetRange]) -> list[list[OffsetRange]]:
    """Consecutive ranges, a group for each task, of about equal size near TASK_RECORDS or half of
    it."""
    total = sum(piece.length for piece in pieces)
    return split_evenly(pieces, -(-total // TASK_RECORDS))


def join_ranges(pieces: Sequence[OffsetRange]) -> list[OffsetRange]:
    """The ranges, those that meet in one partition as one."""
    found: list[OffsetRange] = []
    for piece in pieces:
        if found and piece.start == found[-1].end and _same_partition(piece, found[-1]):
            found[-1] = replace(found[-1], end=piece.end)
        else:
            found.append(piece)
    return found


def _same_partition(one: OffsetRange, other: OffsetRange) -> bool:
    return (one.topic, one.partition) == (other.topic, other.partition)


def in_rounds(pieces: Sequence[OffsetRange]) -> list[list[int]]:
    """Numbers of ranges, so that each round has one of a partition at most, in their order."""
    found: list[list[int]] = []
    seen: dict[tuple[str, int], int] = {}
    for number, piece in enumerate(pieces):
        place = piece.topic, piece.partition
        seen[place] = seen.get(place, -1) + 1
        if seen[place] == len(found):
            found.append([])
        found[seen[place]].append(number)
    return found


def as_range(piece: OffsetRange) -> Range:
    """The range as `fetch_ranges` takes it."""
    return piece.topic, piece.partition, piece.start, piece.end


# ----------------------------------------------------------------------------
# kafka-python's options of security in the words of Java's client, which Spark's own source uses.
# Pure but for reading files.
#
# Certificates and keys go as texts, so that no executor needs the files.

_LOGIN = "org.apache.kafka.common.security"
_MODULES = {
    "PLAIN": f"{_LOGIN}.plain.PlainLoginModule",
    "SCRAM-SHA-256": f"{_LOGIN}.scram.ScramLoginModule",
    "SCRAM-SHA-512": f"{_LOGIN}.scram.ScramLoginModule",
}
# What has the same meaning there.
TRANSLATED = frozenset(
    {
        "security_protocol", "sasl_mechanism", "sasl_plain_password", "sasl_plain_username",
        "ssl_cafile", "ssl_certfile", "ssl_check_hostname", "ssl_keyfile", "ssl_password",
    }
)  # fmt: skip
# Kafka's client for Java reads no other form of a key, and an encrypted one only if it is not by
# PBES2, of which Java 17 tells no more than the name.
_FORMS = ("PRIVATE KEY", "ENCRYPTED PRIVATE KEY")
_PBES2 = bytes.fromhex("06092a864886f70d01050d")
# Spark's source logs options at DEBUG, without those whose name or value has this word
# (spark.redaction.regex). A key has no such name; what stands before it in PEM has no meaning.
_HIDE_ME = "password"
_ESCAPES = str.maketrans({"\\": r"\\", '"': r"\"", "\n": r"\n", "\r": r"\r"})


def untranslatable(client: Mapping[str, Any]) -> list[str]:
    """What cannot be said there of these options, as names of options, with their values where it
    is those. Files are not looked at."""
    found = []
    if security.is_sasl(client) and client["sasl_mechanism"] not in _MODULES:
        found.append(f"sasl_mechanism {client['sasl_mechanism']}")
    password = client.get("ssl_password")
    # Java's client takes them off.
    if password is not None and password != password.strip():
        found.append("ssl_password with leading or trailing whitespace")
    return found


def unusable_key(client: Mapping[str, Any]) -> str | None:
    """What is wrong for Java with the private key's form; None if it can be used or there is none.
    BadArgument if it cannot be read."""
    if not security.is_tls(client):
        return None
    key = security.texts_of_files(client)["key"]
    if key is None:
        return None
    form = key.splitlines()[0].strip("-").removeprefix("BEGIN ")
    if form in _FORMS:
        if not security.is_encrypted(key) or _PBES2 not in security.decode_block(key):
            return None
        form += " by PBES2"
    return f"{form} in ssl_keyfile or ssl_certfile"


def is_secret(client: Mapping[str, Any]) -> bool:
    """Whether the options, translated, hold a password or a key."""
    return security.is_sasl(client) or client.get("ssl_certfile") is not None


def java_options(client: Mapping[str, Any]) -> dict[str, str]:
    """The options, which hold secrets. BadArgument for files that do not serve."""
    said = {"security.protocol": security.security_protocol(client)}
    if security.is_sasl(client):
        said |= _sasl(client)
    if security.is_tls(client):
        said |= _tls(security.texts_of_files(client))
    return {f"kafka.{name}": value for name, value in said.items()}


def _sasl(client: Mapping[str, Any]) -> dict[str, str]:
    mechanism = client["sasl_mechanism"]
    user = quote_for_jaas(client["sasl_plain_username"])
    password = quote_for_jaas(client["sasl_plain_password"])
    module = f"{_MODULES[mechanism]} required username={user} password={password};"
    return {"sasl.mechanism": mechanism, "sasl.jaas.config": module}


def quote_for_jaas(text: str) -> str:
    """As Java's reader of log-in modules takes it, with every sign in it."""
    return f'"{text.translate(_ESCAPES)}"'


def _tls(texts: Mapping[str, Any]) -> dict[str, str]:
    said = {}
    if not texts["check_hostname"]:
        said["ssl.endpoint.identification.algorithm"] = ""
    if texts["ca"] is not None:
        said |= {"ssl.truststore.type": "PEM", "ssl.truststore.certificates": texts["ca"]}
    if texts["chain"] is not None:
        said |= {
            "ssl.keystore.type": "PEM",
            "ssl.keystore.certificate.chain": texts["chain"],
            "ssl.keystore.key": f"{_HIDE_ME}\n{texts['key']}",
        }
        # Java's client looks for an encrypted key, and no other, where there is a password.
        if security.is_encrypted(texts["key"]):
            said["ssl.key.password"] = str(texts["password"])
    return said


# ----------------------------------------------------------------------------
# The `spark` reader: Spark's own Kafka source, where its package is on the class path, between
# pinned offsets.

_FORMAT = "kafka"
_NOT_FOUND = re.compile("Failed to find (?:the )?data source")
_CONNECT = "pyspark.sql.connect"
_PACKAGE = "org.apache.spark:spark-sql-kafka-0-10_2.13"

# How many of the records that it has fetched Kafka's client hands on at a time. With its own 500,
# Spark's source read a million records of 100 bytes in 2.53 s (1.62 s of CPU), with 5,000 in 1.92
# (1.40), with 50,000 in 1.81 (1.28): two cores, median of five.
_POLL_RECORDS = 10_000

# kafka-python's names of what Spark's client has too, under the same name with dots.
_SHARED = (
    "check_crcs",
    "client_id",
    "client_rack",
    "fetch_max_bytes",
    "fetch_max_wait_ms",
    "fetch_min_bytes",
    "max_partition_fetch_bytes",
    "metadata_max_age_ms",
    "receive_buffer_bytes",
    "reconnect_backoff_max_ms",
    "reconnect_backoff_ms",
    "request_timeout_ms",
    "retry_backoff_ms",
    "send_buffer_bytes",
)


def has_kafka_source(spark: SparkSession) -> bool:
    """Whether this session finds Spark's Kafka source. It is asked for without any option, which it
    refuses where it is there."""
    try:
        spark.read.format(_FORMAT).load()
    except Exception as error:  # noqa: BLE001 (classic and Connect have kinds of their own)
        return _NOT_FOUND.search(str(error)) is None
    return True


def not_passed_on(settings: Settings) -> list[str]:
    """Names of options that this reader cannot take over. Files are not looked at."""
    known = {*_SHARED, *TRANSLATED}
    given = {name for name, value in settings.client.items() if value is not None}
    return [*sorted(given - known), *untranslatable(settings.client)]


def can_use_spark(spark: SparkSession, settings: Settings) -> bool:
    """Whether this reader can be used, in this session and with these options."""
    return not not_passed_on(settings) and _refusal(spark, settings) is None


def check_can_use_spark(spark: SparkSession, settings: Settings) -> None:
    """BadArgument if Spark's source is not there, or cannot be told how to log in."""
    refusal = _refusal(spark, settings)
    if refusal is not None:
        raise refusal


def _refusal(spark: SparkSession, settings: Settings) -> BadArgument | None:
    """What stands against it, beside options that it does not know."""
    if not has_kafka_source(spark):
        package = f"spark.jars.packages={_PACKAGE}:{spark.version}"
        allowed = (
            f"Spark's Kafka source is not on the class path. Create the session with {package}"
        )
        return BadArgument(argument="reader", value="spark", allowed=allowed)
    client = settings.client
    key = unusable_key(client)
    if key is not None:
        allowed = (
            "With reader='spark', Kafka's Java client must be able to read the key. Pass"
            " reader='executors', or convert the key with openssl pkcs8 -topk8 -in OLD -out"
            " NEW and either -nocrypt or -v1 PBE-SHA1-3DES"
        )
        return BadArgument(argument="client", value=key, allowed=allowed)
    if is_secret(client) and type(spark).__module__.startswith(_CONNECT):
        allowed = (
            "A Spark Connect server would write the password or key to its event log. Pass"
            " reader='driver' or reader='executors'"
        )
        return BadArgument(argument="reader", value="spark", allowed=allowed)
    return None


def check_options(settings: Settings) -> None:
    """BadArgument if this reader is asked for with options that it cannot take over."""
    left = not_passed_on(settings) if settings.reader == "spark" else []
    if left:
        allowed = (
            "These options are not supported with reader='spark'. Remove them, or pass"
            " reader='executors'"
        )
        raise BadArgument(argument="client", value=left, allowed=allowed)


def read_in_spark(
    spark: SparkSession, settings: Settings, pieces: Sequence[OffsetRange]
) -> DataFrame:
    """The rows of all ranges, read when they are needed, in as many tasks as there are ranges.
    Where this reader `can_use_spark`."""
    whole = join_ranges(pieces)
    with without_jvm_logs():
        reader = _reader(spark, settings)
        frames = [
            _between(reader, [whole[number] for number in numbers])
            .option("minPartitions", str(len(pieces)))
            .load()
            for numbers in in_rounds(whole)
        ]
    return reduce(lambda one, other: one.unionAll(other), frames)


def _reader(spark: SparkSession, settings: Settings) -> DataFrameReader:
    timeout_ms = str(int(settings.stall_timeout_s * 1000))
    options = {
        "kafka.bootstrap.servers": settings.where,
        "kafka.isolation.level": "read_committed",
        "kafka.allow.auto.create.topics": "false",
        "kafka.max.poll.records": str(_POLL_RECORDS),
        "kafkaConsumer.pollTimeoutMs": timeout_ms,
        "includeHeaders": "true",
        "failOnDataLoss": "true",
    }
    client = settings.client
    given = {name: client[name] for name in _SHARED if client.get(name) is not None}
    options |= {f"kafka.{name.replace('_', '.')}": str(value) for name, value in given.items()}
    options |= java_options(client)
    return spark.read.format(_FORMAT).options(**options)


def _between(reader: DataFrameReader, pieces: Sequence[OffsetRange]) -> DataFrameReader:
    """Each partition from a given offset to a given one, and no other partition."""
    assigned: dict[str, list[int]] = {}
    starts: dict[str, dict[str, int]] = {}
    ends: dict[str, dict[str, int]] = {}
    for piece in pieces:
        assigned.setdefault(piece.topic, []).append(piece.partition)
        starts.setdefault(piece.topic, {})[str(piece.partition)] = piece.start
        ends.setdefault(piece.topic, {})[str(piece.partition)] = piece.end
    return (
        reader.option("assign", json.dumps(assigned))
        .option("startingOffsets", json.dumps(starts))
        .option("endingOffsets", json.dumps(ends))
    )


# ----------------------------------------------------------------------------
# Reading: the ranges of one plan, read and verified, and what it means when that fails.

# Up to here the driver alone is as fast as any task. A word count of 100-byte records on two cores,
# ms by driver, executors, Spark's source: 273, 424, 415 for 1,000; 481, 496, 575 for 10,000; 695,
# 713, 679 for 20,000; 1334, 1169, 1115 for 50,000; and CPU seconds for a million: 5.4, 4.8, 2.9.
DRIVER_RECORDS_MAX = 20_000


class Reading:
    """The ranges that are left of a logged plan. `window_id` is only for messages."""

    def __init__(
        self, connection: Connection, pieces: Sequence[OffsetRange], window_id: str
    ) -> None:
        self._connection = connection
        self._pieces = pieces
        self._window_id = window_id

    def table(self) -> pyarrow.Table:
        """All rows, by the driver's own consumer. SourceChanged, ReadStalled, BadRecord,
        HeaderUnreadable, RecordsDamaged, CodecMissing, BrokerUnavailable, AccessDenied."""
        if not self._pieces:
            return SCHEMA.empty_table()
        try:
            return self._connection.call(A_READ, self._read)
        except (Unreadable, Undecodable) as error:
            raise self._explained(error) from None
        except Stalled as error:
            topic, partition, position, end = error.args
            raise ReadStalled(
                input=self._connection.name,
                topic=topic,
                partition=partition,
                position=position,
                end=end,
                timeout_s=f"{self._connection.settings.stall_timeout_s:g}",
            ) from None

    def _explained(self, error: Exception) -> Exception:
        place = self._connection.name, self._window_id
        return explain_read_error(error, *place, lambda _: True, self._pieces) or error

    def rows(self, spark: SparkSession | None) -> Frame:
        """All rows, by the reader that was chosen. What tasks read is read when it is needed; what
        is known to be gone already is refused here."""
        reader = "driver" if spark is None else self._reader(spark)
        if self._pieces:
            count = offsets.records_text(sum(piece.length for piece in self._pieces))
            logger.info("input %s: reading %s with reader=%r", self._connection.name, count, reader)
        if spark is None or reader == "driver" or not self._pieces:
            return self.table()
        self._explain(self._connection)
        settings = self._connection.settings
        if settings.reader == "spark":  # "auto" has asked
            check_can_use_spark(spark, settings)
        if reader == "spark":
            return read_in_spark(spark, settings, self._pieces)
        from connectors.kafka import executors_source

        with_options = executors_source.source_with(
            consumer_options(settings), settings.stall_timeout_s
        )
        tasks = [[as_range(one) for one in group] for group in group_for_tasks(self._pieces)]
        return executors_source.load(spark, tasks, with_options)

    def _reader(self, spark: SparkSession) -> str:
        settings = self._connection.settings
        if settings.reader != "auto":
            return settings.reader
        if sum(piece.length for piece in self._pieces) <= DRIVER_RECORDS_MAX:
            return "driver"
        return "spark" if can_use_spark(spark, settings) else "executors"

    def verify(self) -> None:
        """SourceChanged unless the topics are those that were planned: what was read is theirs."""
        if self._pieces:
            ids = Client(self._connection).topic_ids(piece.topic for piece in self._pieces)
            error = offsets.other_topic(self._pieces, ids, self._connection.name, self._window_id)
            if error is not None:
                raise error

    def _read(self) -> pyarrow.Table:
        from kafka.errors import LogTruncationError, OffsetOutOfRangeError, UnsupportedCodecError

        stall_timeout_s = self._connection.settings.stall_timeout_s
        consumer = self._connection.consumer
        try:
            return read_in_driver(consumer, self._pieces, stall_timeout_s, self._explain_aside)
        except (OffsetOutOfRangeError, LogTruncationError):
            self._explain_aside()
            raise
        except Undecodable as error:
            raise self._found_alone(type(error), error.args) from None
        except UnsupportedCodecError as error:
            raise self._explained(error) from None

    def _found_alone(self, kind: type[Undecodable], places: Sequence[Range]) -> Undecodable:
        """Which of the places it is: each but the last is read alone, by a consumer of its own."""
        for place in places[:-1]:
            aside = Connection(self._connection.settings, self._connection.name)
            try:
                for _ in fetch_ranges(aside.consumer, [place], aside.settings.stall_timeout_s):
                    pass
            except Undecodable as found:
                return found
            finally:
                aside.drop()
        return kind(places[-1])

    def _explain_aside(self) -> None:
        """`explain` on a connection of its own: the reading one may still be of use."""
        aside = Connection(self._connection.settings, self._connection.name)
        try:
            self._explain(aside)
        finally:
            aside.drop()

    def _explain(self, connection: Connection) -> None:
        """Raise SourceChanged if the brokers no longer have what was planned."""
        look = Client(connection).look_at(piece.topic for piece in self._pieces)
        name = self._connection.name
        error = offsets.lost_before_reading(self._pieces, look, name, self._window_id)
        if error is not None:
            raise error
