"""What brokers tell of topics, offsets, groups and transactions: kafka-python's clients, with
retries.
"""

from __future__ import annotations

import logging
import ssl
import threading
import time
import warnings
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from types import TracebackType
from typing import TYPE_CHECKING, Any, Self, TypeVar

from connectors.kafka import security
from connectors.kafka.errors import (
    AccessDenied,
    BrokerNotTrusted,
    BrokerUnavailable,
    ClientMissing,
    GroupTaken,
)
from connectors.kafka.fetch import TLS, Secret, Unfit, keep_packets, ready_options
from connectors.kafka.offsets import Look, Offsets, OpenTransaction, PartitionLook, TopicLook
from connectors.kafka.security import TlsFailure, preflight
from connectors.kafka.settings import Settings
from windowlog.errors import TOLD_S, BadArgument, KitError, tell
from windowlog.retry import Backoff

if TYPE_CHECKING:
    from kafka import KafkaAdminClient, KafkaConsumer, TopicPartition

logger = logging.getLogger(__name__)


# ----------------------------------------------------------------------------
# The options of kafka-python's clients: what the promises rest on, and what the user has given.
#
# Nothing is imported from kafka-python here.

# Everything that is read lies below the stable end already, so no fetch has to wait for more.
FETCH_MAX_WAIT_MS = 10
# What a small window does not take of a fetch is thrown away: 250 records of each of four
# partitions took 29 ms with kafka-python's own 1 MiB, and 20 ms so. Large ranges take the same.
PARTITION_FETCH_BYTES_MAX = 2**18
# kafka-python's own, for a request that the broker does not answer.
_REQUEST_TIMEOUT_MS_MAX = 30_000
_RECONNECT_BACKOFF_MAX_MS = 1_000
# What `fetch.ready_options` makes a context of.
_OF_TLS = (*security.FILES, "ssl_check_hostname", "ssl_ciphers", "ssl_password")
# Parts of names of options whose values are shown to nobody; an address of a proxy may have one.
_SECRET = ("password", "proxy")


def common_options(settings: Settings) -> dict[str, Any]:
    """What every client is given: the addresses, bounded waits, and the user's own options, with
    the texts of files for files: for `fetch.ready_options`. BadArgument for files that do not
    serve."""
    wait_ms = int(settings.stall_timeout_s * 1000)
    request_ms = min(wait_ms, _REQUEST_TIMEOUT_MS_MAX)
    return {
        "bootstrap_servers": list(settings.servers),
        "client_id": "windowed-connectors",
        "request_timeout_ms": request_ms,
        "default_api_timeout_ms": max(wait_ms, request_ms),
        "bootstrap_timeout_ms": wait_ms,
        "reconnect_backoff_max_ms": _RECONNECT_BACKOFF_MAX_MS,
        **_given(settings),
    }


def consumer_options(settings: Settings) -> dict[str, Any]:
    """What a reading client is given: committed records only, from a given offset or not at all, no
    group, no topic created."""
    return {
        "fetch_max_wait_ms": FETCH_MAX_WAIT_MS,
        "max_partition_fetch_bytes": PARTITION_FETCH_BYTES_MAX,
        "metrics_enabled": False,
        **common_options(settings),
        "group_id": None,
        "isolation_level": "read_committed",
        "auto_offset_reset": "none",
        "enable_auto_commit": False,
        "allow_auto_create_topics": False,
    }


def _given(settings: Settings) -> dict[str, Any]:
    client = settings.client
    own = {name: _hidden(name, value) for name, value in client.items() if name not in _OF_TLS}
    if not security.is_tls(client) or client.get("ssl_context") is not None:
        return own
    return own | {f"{TLS}{name}": value for name, value in security.texts_of_files(client).items()}


def _hidden(name: str, value: Any) -> Any:
    secret = any(part in name for part in _SECRET) and isinstance(value, str)
    return Secret(value) if secret else value


# ----------------------------------------------------------------------------
# A word to whoever watches a run, while brokers give no answer.


class Outage:
    """Reports the start and the end of a broker outage once, however many calls fail during it."""

    def __init__(self, name: str, servers: str) -> None:
        self._input, self._kafka = f"input {name}", f"Kafka at {servers}"
        self._since_s: float | None = None
        self._lock = threading.Lock()

    def begins(self, since_s: float, timeout_s: float, why: str) -> None:
        """Report that there has been no answer since `since_s`, a `time.monotonic` value."""
        with self._lock:
            reported, self._since_s = self._since_s is not None, self._since_s or since_s
        if not reported:
            line = f"{self._input}: waiting up to {timeout_s:g} s for {self._kafka}: {why}"
            tell(line)
            logger.warning(line)

    def ends(self) -> None:
        """Report that the brokers answer again, if an outage was reported."""
        if self._since_s is not None:
            seconds, self._since_s = time.monotonic() - self._since_s, None
            line = f"{self._input}: {self._kafka} is available again after {seconds:.0f} s"
            tell(line)
            logger.info(line)


class Waiting:
    """A context that reports an outage if one call takes long.

    It needs a timer, because a single attempt may block for half a minute. A `slow` call, such as a
    large read, counts as waiting only after an attempt has failed.
    """

    def __init__(self, outage: Outage, timeout_s: float, *, slow: bool) -> None:
        self._outage = outage
        self._timeout_s = timeout_s
        self._why = "" if slow else "no answer yet"
        self._started_s = self._tried_s = time.monotonic()
        self._timer = threading.Timer(TOLD_S, self._report)
        self._timer.daemon = True

    def __enter__(self) -> Self:
        self._timer.start()
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self._timer.cancel()
        self._timer.join()
        if kind is None and time.monotonic() - self._tried_s < TOLD_S:
            self._outage.ends()

    def failed(self, error: Exception) -> None:
        """A try has failed, and there will be another one."""
        self._why = f"{type(error).__name__}: {error}"
        self._tried_s = time.monotonic()
        if self._tried_s - self._started_s >= TOLD_S:
            self._report()

    def _report(self) -> None:
        if self._why:
            self._outage.begins(self._started_s, self._timeout_s, self._why)


# ----------------------------------------------------------------------------
# Connections to brokers, with kafka-python, imported late: made when they are needed, made anew
# after a failure, and waited for no longer than `stall_timeout_s`.

_T = TypeVar("_T")
# What `call` is told that reads records; all else are questions.
A_READ = "a read"


class Connection:
    """The clients of one open input. `name` is the input's."""

    def __init__(self, settings: Settings, name: str) -> None:
        self.settings = settings
        self.name = name
        self._admin: KafkaAdminClient | None = None
        self._consumer: KafkaConsumer | None = None
        self._outage = Outage(name, settings.where)
        self._let_in = False
        # Who has let us in last, and brokers that were not reached where they want to be.
        self._door: str | None = None
        self._unreached: list[str] = []

    @property
    def admin(self) -> KafkaAdminClient:
        """The client for questions and for commits. For use inside `call`."""
        if self._admin is None:
            from kafka import KafkaAdminClient

            self._admin = self._made(KafkaAdminClient, common_options(self.settings))
        return self._admin

    @property
    def consumer(self) -> KafkaConsumer:
        """A client that reads committed records, from where it is told and from nowhere else. For
        use inside `call`."""
        if self._consumer is None:
            from kafka import KafkaConsumer

            self._consumer = self._made(KafkaConsumer, consumer_options(self.settings))
            keep_packets(self._consumer)
        return self._consumer

    def _made(self, kind: Any, given: Mapping[str, Any]) -> Any:
        """A client, of a server that has let us in: of several, kafka-python takes any, and waits
        for one that hangs for as long as it may wait at all."""
        self._check_client()
        prepared = ready_options(given)
        if not self._let_in:
            timeout_s = prepared["request_timeout_ms"] / 1000
            shows_one = security.shows_certificate(self.settings.client)
            servers = sorted(self.settings.servers, key=lambda server: server != self._door)
            self._door, self._unreached = preflight(
                servers, prepared, timeout_s, shows_one=shows_one
            )
            self._let_in = True
            logger.debug("input %s: connecting through %s", self.name, self._door or "a proxy")
        if self._door is not None:
            prepared["bootstrap_servers"] = [self._door]
        return _begun(kind, prepared)

    def _check_client(self) -> None:
        from kafka import KafkaConsumer

        client, known = self.settings.client, KafkaConsumer.DEFAULT_CONFIG
        unknown = client.keys() - known.keys() | client.keys() & {"kafka_client"}
        if unknown:
            allowed = (
                "Remove or correct these options: kafka-python's KafkaConsumer does not support"
                " them"
            )
            raise BadArgument(argument="client", value=sorted(unknown), allowed=allowed)
        # As in {"check_crcs": "false"}, which kafka-python takes for true.
        numbers = {name for name in client if isinstance(known[name], int | float)}
        wrong = [name for name in numbers if not isinstance(client[name], int | float)]
        if wrong:
            allowed = "Pass a number, True or False for these options"
            raise BadArgument(argument="client", value=sorted(wrong), allowed=allowed)

    def call(self, what: str, work: Callable[[], _T]) -> _T:
        """Return the result of `work`, retrying transient failures on new connections.

        The time limit counts from the first attempt, so a read that fails after running for longer
        than that is not retried. `what` names the call in messages. Client errors are translated to
        AccessDenied, BrokerNotTrusted, BrokerUnavailable, ClientMissing or BadArgument; other
        errors pass through.
        """
        self._need_package()
        backoff = Backoff(self.settings.stall_timeout_s, clock=time.monotonic)
        with Waiting(self._outage, backoff.timeout_s, slow=what == A_READ) as waiting:
            while True:
                try:
                    return work()
                except KitError:
                    raise
                except Exception as error:  # noqa: BLE001 (translated and raised again)
                    self.drop()
                    pause_s = backoff.next_pause_s()
                    if pause_s is None or not _passes(error):
                        tried = _how_often(error, backoff.failures, backoff.elapsed_s)
                        raise self._judged(what, error, tried) from None
                    waiting.failed(error)
                    message = "input %s: %s failed, retrying in %.2f s: %r"
                    logger.warning(message, self.name, what, pause_s, error)
                time.sleep(pause_s)

    def _judged(self, what: str, error: Exception, tried: str) -> Exception:
        """What an error is for a person; itself if it is none of a connection's."""
        from kafka import errors

        said = f"{type(error).__name__}: {error}"
        servers = self.settings.where
        if isinstance(error, Unfit):
            option, reason = error.args
            allowed = f"OpenSSL reports: {reason}. Correct the values of these options"
            return BadArgument(argument="client", value=option, allowed=allowed)
        if isinstance(error, TlsFailure):
            return self._distrusted(what, error)
        denied = (
            errors.AuthorizationError,
            errors.SaslAuthenticationFailedError,
            errors.UnsupportedSaslMechanismError,
        )
        if isinstance(error, denied):
            return AccessDenied(input=self.name, servers=servers, what=what, reason=said)
        if isinstance(error, errors.KafkaConfigurationError):
            allowed = f"Correct these options. kafka-python reports: {error}"
            return BadArgument(
                argument="client", value=sorted(self.settings.client), allowed=allowed
            )
        if not isinstance(error, errors.KafkaError | OSError) or isinstance(error, KitError):
            return error
        if isinstance(error, ssl.SSLError | ConnectionResetError | errors.KafkaProtocolError):
            spoken = security.security_protocol(self.settings.client)
            said += f" (does this listener use {spoken}? Check security_protocol in client=)"
        if self._unreached:
            said += (
                f" (the brokers advertise {', '.join(self._unreached)}, which cannot be"
                " reached from here; check their advertised.listeners)"
            )
        return BrokerUnavailable(
            input=self.name, what=what, servers=servers, tried=tried, reason=said
        )

    def _distrusted(self, what: str, error: TlsFailure) -> KitError:
        if error.refused:
            said = f"{error.reason}. {error.remedy}"
            return AccessDenied(input=self.name, servers=error.server, what=what, reason=said)
        return BrokerNotTrusted(
            input=self.name, server=error.server, reason=error.reason, remedy=error.remedy
        )

    def drop(self) -> None:
        """Let go of the connections; what is asked next makes new ones."""
        for client in (self._consumer, self._admin):
            if client is not None:
                with suppress(Exception):
                    client.close()
        self._consumer = self._admin = None
        self._let_in = False

    def _need_package(self) -> None:
        try:
            with warnings.catch_warnings():
                # kafka-python reads its own files in an old way.
                warnings.simplefilter("ignore", DeprecationWarning)
                import kafka  # noqa: F401
        except ImportError as error:
            raise ClientMissing(input=self.name) from error


def _passes(error: Exception) -> bool:
    """Whether another try may do better: kafka-python says it of its own errors."""
    return bool(getattr(error, "retriable", isinstance(error, OSError)))


def _how_often(error: Exception, tries: int, seconds: float) -> str:
    """How often, and how long, as it was."""
    if not _passes(error):
        return "not retried"
    times = "once, which took" if tries == 1 else f"{tries} times in"
    return f"tried {times} {seconds:.1f} s"


def _begun(kind: Any, given: Mapping[str, Any]) -> Any:
    """A client, with those of the options that its version and its kind know. One that cannot be
    made leaves no thread behind."""
    from kafka.net.compat import KafkaNetClient

    begun: list[KafkaNetClient] = []

    def begin(**values: Any) -> KafkaNetClient:
        begun.append(KafkaNetClient(**values))
        return begun[-1]

    try:
        known = {name: value for name, value in given.items() if name in kind.DEFAULT_CONFIG}
        return kind(**known, kafka_client=begin)
    except BaseException:
        for client in begun:
            with suppress(Exception):
                client.close()
        raise


# ----------------------------------------------------------------------------
# What brokers tell of topics, offsets, groups and transactions, in the words of this room.

# Codes of Kafka's protocol.
_FINE, _UNKNOWN_TOPIC, _NO_LEADER, _REFUSED_TOPIC = 0, 3, 5, 29
# Times that are no times.
_EARLIEST, _LATEST = -2, -1
_ALL, _COMMITTED = "read_uncommitted", "read_committed"


class Client:
    """Questions to the brokers of one open input, and commits."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._settings = connection.settings

    def look(self) -> Look:
        """All that is read, as it is now. Topics that are not there are not in it."""
        return self._connection.call("a topic lookup", self._look)

    def look_at(self, topics: Iterable[str]) -> Look:
        """Those topics that are there, read or no longer read."""
        names = sorted(set(topics))

        def ask() -> Look:
            return self._look_at(self._described(names))

        return self._connection.call("a topic lookup", ask)

    def topic_ids(self, topics: Iterable[str]) -> dict[str, str]:
        """The ids of those topics that are there."""
        names = sorted(set(topics))

        def ask() -> dict[str, str]:
            return {name: topic["topic_id"] for name, topic in self._described(names).items()}

        return self._connection.call("a topic lookup", ask)

    def offsets_at(self, moment_ms: int, look: Look) -> Offsets:
        """The first offset of each partition whose record is not older than the moment; none where
        there is no such record."""

        def ask() -> Offsets:
            return _by_topic(self._offsets(dict.fromkeys(_places(look), moment_ms), _ALL))

        return self._connection.call("an offset lookup by timestamp", ask) if look.topics else {}

    def group_offsets(self, group: str, look: Look) -> Offsets:
        """What the group has committed; none where it has not."""

        def ask() -> Offsets:
            found = self._connection.admin.list_group_offsets({group: list(_places(look))})
            return _by_topic({place: at.offset for place, at in found[group].items()})

        return (
            self._connection.call(f"an offset lookup for group {group}", ask) if look.topics else {}
        )

    def commit(self, group: str, offsets: Offsets) -> None:
        """Commit the group's offsets. GroupTaken if it has members."""

        def ask() -> None:
            from kafka import TopicPartition
            from kafka.structs import OffsetAndMetadata

            wanted = {
                TopicPartition(topic, number): OffsetAndMetadata(offset, "", -1)
                for topic, partitions in offsets.items()
                for number, offset in partitions.items()
            }
            answers = self._connection.admin.alter_group_offsets(group, wanted)
            for place, kind in answers.items():
                # A topic that is gone has no lag to show; the next look says that it is gone.
                if kind.errno not in (_FINE, _UNKNOWN_TOPIC):
                    raise self._refused(group, kind(f"{place.topic}:{place.partition}"))

        self._connection.call(f"an offset commit for group {group}", ask)
        logger.debug("input %s: committed %s for group %s", self._connection.name, offsets, group)

    def _refused(self, group: str, error: Any) -> Exception:
        from kafka.errors import AuthorizationError

        if error.retriable or isinstance(error, AuthorizationError):
            return error  # type: ignore[no-any-return]
        reason = f"{type(error).__name__}: {error}"
        return GroupTaken(input=self._connection.name, group=group, reason=reason)

    def open_transactions(self, look: Look) -> list[OpenTransaction]:
        """Those that hold back a partition's stable end."""
        waiting = [(t, n) for t, n, partition in look.partitions() if partition.held_back]

        def ask() -> list[OpenTransaction]:
            from kafka import TopicPartition

            places = [TopicPartition(topic, number) for topic, number in waiting]
            states = self._connection.admin.describe_producers(places)
            return [
                OpenTransaction(
                    place.topic,
                    place.partition,
                    one.current_transaction_start_offset,
                    one.last_timestamp,
                )
                for place in places
                for one in states[place].active_producers
                if one.current_transaction_start_offset >= 0
            ]

        return self._connection.call("a lookup of open transactions", ask) if waiting else []

    def _look(self) -> Look:
        pattern = self._settings.pattern
        described = self._described(None if pattern is not None else list(self._settings.topics))
        if pattern is not None:
            described = {
                name: topic
                for name, topic in described.items()
                if pattern.fullmatch(name) and not topic["is_internal"]
            }
        return self._look_at(described)

    def _look_at(self, described: Mapping[str, Mapping[str, Any]]) -> Look:
        numbers = {name: range(len(topic["partitions"])) for name, topic in described.items()}
        places = list(_partitions(numbers))
        earliest = self._offsets(dict.fromkeys(places, _EARLIEST), _ALL)
        stable = self._offsets(dict.fromkeys(places, _LATEST), _COMMITTED)
        latest = self._offsets(dict.fromkeys(places, _LATEST), _ALL)
        found: dict[str, list[PartitionLook]] = {name: [] for name in described}
        for place in places:
            offsets = earliest[place], min(stable[place], latest[place]), latest[place]
            found[place.topic].append(PartitionLook(*offsets))
        return Look(
            self._cluster(),
            {name: TopicLook(described[name]["topic_id"], tuple(found[name])) for name in found},
        )

    def _cluster(self) -> str:
        try:
            return str(self._connection.admin.describe_cluster()["cluster_id"])
        except KeyError:
            # kafka-python (3.0.12) wants a field that answers have since Kafka 3.7. With topics it
            # has been told the id, too.
            return str(self._connection.admin._manager.cluster.cluster_id)

    def _described(self, names: list[str] | None) -> dict[str, dict[str, Any]]:
        """The topics that are there, all without names."""
        from kafka.errors import TopicAuthorizationFailedError

        topics = self._connection.admin.describe_topics(names)
        refused = [topic["name"] for topic in topics if topic["error_code"] == _REFUSED_TOPIC]
        if refused and names is not None:
            raise TopicAuthorizationFailedError(f"topic {', '.join(refused)}")
        fine = (_FINE, _NO_LEADER)
        found = {topic["name"]: topic for topic in topics if topic["error_code"] in fine}
        if any(topic.get("topic_id") is None for topic in found.values()):
            allowed = (
                "The brokers report no topic ids. Use Kafka 2.8 or later, and do not set an"
                " older api_version in client="
            )
            where = self._settings.where
            raise BadArgument(argument="bootstrap_servers", value=where, allowed=allowed)
        return found

    def _offsets(
        self, wanted: Mapping[TopicPartition, int], isolation: str
    ) -> dict[TopicPartition, int]:
        if not wanted:
            return {}
        admin = self._connection.admin
        found = admin.list_partition_offsets(dict(wanted), isolation_level=isolation)
        return {place: at.offset for place, at in found.items()}


def _places(look: Look) -> Iterator[TopicPartition]:
    return _partitions({name: range(len(topic.partitions)) for name, topic in look.topics.items()})


def _partitions(numbers: Mapping[str, Iterable[int]]) -> Iterator[TopicPartition]:
    from kafka import TopicPartition

    for name in sorted(numbers):
        for number in numbers[name]:
            yield TopicPartition(name, number)


def _by_topic(offsets: Mapping[TopicPartition, int]) -> Offsets:
    """Without those that are not there, which Kafka tells by an offset below 0."""
    found: dict[str, dict[int, int]] = {}
    for place, offset in offsets.items():
        if offset >= 0:
            found.setdefault(place.topic, {})[place.partition] = offset
    return found
