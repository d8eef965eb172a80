"""Reads a replication slot by PostgreSQL's streaming protocol, through psycopg's libpq.

The server decodes its log once for the whole session. psycopg2's replication cursor is not used,
because it confirms places by itself that the window log has not recorded.
"""

from __future__ import annotations

import selectors
import threading
import time
from collections import deque
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from typing import Any, cast

import sqlalchemy as sql

from connectors.table.changes.position.state import lsn_text
from connectors.table.changes.slot import pgoutput
from connectors.table.changes.slot.pgoutput import (
    BEGIN,
    COMMIT,
    KEEPALIVE,
    RELATION,
    ROW_CHANGES,
    TRUNCATE,
    kind_of,
    lsn_of,
    table_id_of,
    unwrap_packet,
)
from windowlog.access.urls import redacted

_START = (
    "START_REPLICATION SLOT \"{slot}\" LOGICAL {lsn} (proto_version '1',"
    " publication_names '{publication}')"
)
# Commits would wait for this session, while it waits for them to become visible.
_WOULD_BE_STANDBY = r"""
    SELECT regexp_split_to_array(lower(current_setting('synchronous_standby_names')), '[\s,()"]+')
        && ARRAY['*', nullif(lower(current_setting('application_name')), '')]
"""
# The log on disk can end inside a record, and the server flushes the rest at the next commit.
_FLUSH = (
    "SELECT pg_current_xact_id() WHERE pg_current_wal_flush_lsn() < pg_current_wal_insert_lsn()"
)
_HOLDS_SLOT = "SELECT true FROM pg_replication_slots WHERE active_pid = {pid}"
# The session of a driver that has vanished frees the slot before the default lock_wait_s is over.
_TIMEOUT = "20s"
_HEARTBEAT_S = 1.0
# Waking up for each message of a backlog would cost both sides more than the message does.
_GATHER_S = 0.002
# A server that is busy with other tables says how far it is only if it is asked.
_ASK_S = 0.05
# After this long without a message, a read makes the server flush its log.
_FLUSH_S = 0.3
# After this long without a transaction, a read ends early, so that the run can report or stop.
_PATIENCE_S = 5.0
_CLOSE_S = 2.0
_CLOSE_POLL_S = 0.002


class NoReplication(Exception):
    """A replication connection cannot be used. The text has the reason and the remedy."""


class Session:
    """A replication connection, and an ordinary one to the same server.

    Raises:
        NoReplication: One of them cannot be made.
    """

    def __init__(self, engine: sql.Engine) -> None:
        try:
            import psycopg
        except ImportError:
            raise NoReplication('psycopg is missing. Run: pip install "psycopg[binary]"') from None
        try:
            with ExitStack() as opened:
                # Only a new connection has the present password, and what listeners have added.
                self._pooled = engine.pool.recreate().connect()
                opened.callback(self._pooled.invalidate)
                self._ordinary = cast("Any", self._pooled.driver_connection)
                self._ordinary.rollback()
                self._ordinary.autocommit = True
                options: Any = _connection_options(self._ordinary) | {"replication": "database"}
                self._replication = psycopg.connect(
                    **options, autocommit=True, prepare_threshold=None
                )
                opened.callback(self._replication.close)
                # A pooler may have ignored the option.
                self._replication.execute("IDENTIFY_SYSTEM")
                opened.pop_all()
        except (psycopg.Error, engine.dialect.loaded_dbapi.Error, OSError) as error:
            raise NoReplication(
                f"a replication connection failed ({' '.join(redacted(error).split())}). Connect"
                " without a pooler, as a role with REPLICATION, and leave room in max_wal_senders"
            ) from None
        self._errors = psycopg.Error, self._ordinary.Error

    @contextmanager
    def _close_on_error(self) -> Iterator[None]:
        """Close after an error, and raise it as one of the engine, whatever its driver is."""
        try:
            yield
        except self._errors as error:
            self.close()
            raise sql.exc.DBAPIError(None, None, error) from None

    def _query_is_true(self, statement: str) -> bool:
        """Run a query on the ordinary connection, and tell whether it returns a true value."""
        with self._ordinary.cursor() as cursor:
            cursor.execute(statement)
            return any(row[0] for row in cursor.fetchall())

    def _run_command(self, command: str) -> Any:
        """Run a command on the replication connection, and return libpq's result."""
        result = self._replication.pgconn.exec_(command.encode())
        if result.error_message:
            raise _error_of(result)
        return result

    def timeline_ends(self, timeline: int) -> dict[int, int]:
        """Return the LSN at which the server's log has left each timeline before this one."""
        with self._close_on_error():
            history = bytes(self._run_command(f"TIMELINE_HISTORY {timeline}").get_value(0, 1))
        end_lsns = {}
        for line in history.splitlines():
            # An entry looks like "1  0/3000158  no recovery target specified".
            words = line.split()
            if words and words[0].isdigit():
                high, low = words[1].split(b"/")
                end_lsns[int(words[0])] = int(high, 16) << 32 | int(low, 16)
        return end_lsns

    def close(self) -> None:
        """Close both connections."""
        self._replication.close()
        if self._pooled.is_valid:
            self._pooled.invalidate()


class Stream(Session):
    """The transactions of a slot, which it holds until it is closed.

    A thread keeps the session alive. It ends the session once the ordinary connection fails,
    because a server that shuts down would wait until all that it has sent is confirmed.

    Attributes:
        pid: The server's process.
        reached_lsn: All transactions whose commit record starts before it have been handed out.
        is_late: Whether the last read ended because the server took too long.
    """

    def __init__(self, engine: sql.Engine) -> None:
        super().__init__(engine)
        self.pid = 0
        self.reached_lsn = 0
        self.is_late = False
        # A read that starts before this LSN would miss transactions that are consumed already.
        self._taken_lsn = 0
        self._confirmed_lsn = 0
        self._is_in_transaction = False
        self._received: deque[bytes] = deque()
        # The last Relation message of each table, by its table id.
        self._relations: dict[bytes, bytes] = {}
        # Both threads use the replication connection.
        self._lock = threading.Lock()
        self._closing = threading.Event()
        self._thread = threading.Thread(target=self._keep_alive, name="windowed-slot", daemon=True)
        self._selector = selectors.DefaultSelector()

    def start(
        self,
        slot: str,
        publication: str,
        lsn: int,
        settings: Mapping[str, str],
        *,
        fails_over: bool,
    ) -> None:
        """Apply the settings to the session, and start to stream the slot from `lsn`.

        With `fails_over`, the slot is first altered so that standbys synchronise it.
        """
        from psycopg import ClientCursor

        with self._close_on_error():
            if self._query_is_true(_WOULD_BE_STANDBY):
                self.close()
                raise NoReplication(
                    "synchronous_standby_names would make commits wait for a replication"
                    " connection. List only the real standbys there, by name"
                )
            settings = {**settings, "wal_sender_timeout": _TIMEOUT}
            calls = ", ".join(["set_config(%s, %s, false)"] * len(settings))
            # A replication connection takes no parameters.
            cursor: Any = ClientCursor(self._replication)
            words = [word for pair in settings.items() for word in pair]
            self.pid = cursor.execute(f"SELECT pg_backend_pid(), {calls}", words).fetchone()[0]
            if fails_over:
                self._run_command(f'ALTER_REPLICATION_SLOT "{slot}" (FAILOVER true)')
            self._run_command(_START.format(slot=slot, publication=publication, lsn=lsn_text(lsn)))
        self.reached_lsn = lsn
        self._taken_lsn = lsn
        self._selector.register(self._replication.pgconn.socket, selectors.EVENT_READ)
        # Python 3.12 starts no thread while it exits. A slow window then costs a new session.
        with suppress(RuntimeError):
            self._thread.start()

    # ------------------------------------------------------------------------
    # Reading

    def continues_at(self, lsn: int) -> bool:
        """Tell whether the next read would have every transaction from this place on."""
        return not (self._replication.closed or self._is_in_transaction) and lsn >= self._taken_lsn

    def pass_over(self, start_lsn: int, end_lsn: int) -> None:
        """Let a read from `start_lsn` go on at `end_lsn`, since nothing between them is needed."""
        if end_lsn >= self._taken_lsn:
            self._taken_lsn = min(self._taken_lsn, start_lsn)

    def read(self, up_to: int, count_max: int) -> Iterator[bytes]:
        """Yield the messages of whole transactions before `up_to`, about `count_max` at most.

        If the caller stops at a Begin, the next read has that transaction again. The server sends
        a table's Relation once in a session, so each read repeats it before the first change.
        """
        received = self._received
        unsent_relations = dict(self._relations)
        count = 0
        self.is_late = False
        while self._is_in_transaction or self.reached_lsn < up_to:
            if not (received or self._wait_for_message(up_to)):
                self.is_late = True
                return
            message = received.popleft()
            kind = kind_of(message)
            if kind != KEEPALIVE:
                count += 1
            if kind in ROW_CHANGES:
                if unsent_relations and table_id_of(message) in unsent_relations:
                    yield unsent_relations.pop(table_id_of(message))
                yield message
            elif kind == BEGIN:
                # The Begin stays in the queue until the caller asks for the next message.
                received.appendleft(message)
                self.reached_lsn = max(self.reached_lsn, lsn_of(message))
                if self.reached_lsn >= up_to or count > count_max:
                    return
                yield message
                received.popleft()
                self._is_in_transaction = True
                self._taken_lsn = self.reached_lsn + 1
            else:
                yield from self._handle_other_message(message, unsent_relations)

    def _handle_other_message(
        self, message: bytes, unsent_relations: dict[bytes, bytes]
    ) -> list[bytes]:
        """Track a message that is neither a Begin nor a row's change. Return what `read` yields."""
        kind = kind_of(message)
        if kind == COMMIT:
            self._is_in_transaction = False
            self.reached_lsn = max(self.reached_lsn, lsn_of(message))
        elif kind == KEEPALIVE:
            if not self._is_in_transaction:
                self.reached_lsn = max(self.reached_lsn, lsn_of(message))
            return []
        elif kind == RELATION:
            self._relations[table_id_of(message)] = message
            unsent_relations.pop(table_id_of(message), None)
        elif kind == TRUNCATE:
            relations = [
                unsent_relations.pop(table_id)
                for table_id in pgoutput.truncated_table_ids(message)
                if table_id in unsent_relations
            ]
            return [*relations, message]
        return [message]

    def _wait_for_message(self, up_to: int) -> bool:
        """Wait for a message that brings the read further. Return False if that takes too long."""
        received = self._received
        started_s = time.monotonic()
        has_flushed = False
        with self._close_on_error():
            while True:
                self._queue_arrived_messages()
                while (
                    received and kind_of(received[0]) == KEEPALIVE and lsn_of(received[0]) < up_to
                ):
                    received.popleft()
                if received:
                    return True
                # A transaction that has begun is awaited without a limit.
                waited_s = 0.0 if self._is_in_transaction else time.monotonic() - started_s
                if waited_s > _PATIENCE_S:
                    return False
                if waited_s > _FLUSH_S and not has_flushed:
                    has_flushed = self._query_is_true(_FLUSH)
                if not self._selector.select(0):
                    time.sleep(_GATHER_S)
                    if not self._selector.select(_ASK_S):
                        self._send_status(wants_reply=True)

    def _queue_arrived_messages(self) -> None:
        """Queue what one read of the socket brings, so that the rest stays with the server."""
        with self._lock:
            libpq = self._replication.pgconn
            libpq.consume_input()
            received = self._received
            # With the argument 1, libpq returns the size 0 instead of waiting for a packet.
            size, packet = libpq.get_copy_data(1)
            while size > 0:
                received.append(unwrap_packet(packet))
                size, packet = libpq.get_copy_data(1)
            if size < 0:
                raise _error_of(libpq.get_result())

    # ------------------------------------------------------------------------
    # Confirming and closing

    def confirm(self, lsn: int) -> None:
        """Let the server delete its log before `lsn`. The next read notices a broken session."""
        self._confirmed_lsn = max(self._confirmed_lsn, lsn)
        with suppress(*self._errors):
            self._send_status()

    def _send_status(self, *, wants_reply: bool = False) -> None:
        """Send the confirmed LSN to the server, whose reply is a keepalive."""
        with self._lock:
            now_us = time.time_ns() // 1000
            packet = pgoutput.encode_status_update(
                self._confirmed_lsn, now_us, wants_reply=wants_reply
            )
            self._replication.pgconn.put_copy_data(packet)
            self._replication.pgconn.flush()

    def _keep_alive(self) -> None:
        """Send heartbeats until the stream closes, fails or would block commits. Then end it."""
        with suppress(*self._errors):
            while not (self._closing.wait(_HEARTBEAT_S) or self._query_is_true(_WOULD_BE_STANDBY)):
                self._send_status()
        self._end_session()

    def _end_session(self) -> None:
        """Wait until the last confirmation has arrived, disconnect, and wait for a free slot."""
        holds_slot = _HOLDS_SLOT.format(pid=self.pid)
        self._wait_while(
            f"{holds_slot} AND confirmed_flush_lsn < '{lsn_text(self._confirmed_lsn)}'"
        )
        with self._lock:
            self._replication.close()
        self._wait_while(holds_slot)
        super().close()

    def _wait_while(self, query: str) -> None:
        """Repeat a query until it is false or fails, for `_CLOSE_S` seconds at most."""
        deadline_s = time.monotonic() + _CLOSE_S
        with suppress(*self._errors):
            while self._query_is_true(query) and time.monotonic() < deadline_s:
                time.sleep(_CLOSE_POLL_S)

    def close(self) -> None:
        """Free the slot. The thread does that, since the server may hang."""
        if self._closing.is_set():
            return
        self._closing.set()
        self._selector.close()
        if self._thread.ident is None:
            self._end_session()
        else:
            self._thread.join(2 * _CLOSE_S)


def _connection_options(connection: Any) -> dict[str, str]:
    """Return the options with which libpq has connected, for psycopg or psycopg2."""
    if not hasattr(connection, "pgconn"):
        return {**connection.info.dsn_parameters, "password": connection.info.password}
    options = connection.pgconn.info
    return {option.keyword.decode(): option.val.decode() for option in options if option.val}


def _error_of(result: Any) -> Exception:
    """Return psycopg's exception for a result of libpq that has failed or ended the stream."""
    from psycopg import OperationalError, errors

    error = errors.error_from_result(result)
    if error.sqlstate:
        return error
    return OperationalError(
        result.error_message.decode(errors="replace") or "the session has ended"
    )
