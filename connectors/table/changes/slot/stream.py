"""Reads a replication slot by PostgreSQL's streaming protocol, through psycopg's libpq.

The server decodes its log once for the whole session. psycopg2's replication cursor is not used,
because it confirms places by itself that the window log has not recorded.
"""

from __future__ import annotations

import selectors
import struct
import threading
import time
from collections import deque
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from typing import Any, cast

import sqlalchemy as sql

from connectors.table.changes.position.state import lsn_text
from connectors.table.changes.slot.pgoutput import EPOCH_US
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
_HOLDS = "SELECT true FROM pg_replication_slots WHERE active_pid = {pid}"
_STATUS, _LSN = struct.Struct(">cQQQq?"), struct.Struct(">Q").unpack_from
_DATA, _KEEPALIVE, _BEGIN, _COMMIT, _RELATION, _TRUNCATE = b"wkBCRT"
_CHANGES = b"IUD"
_HEADER_BYTES, _END_LSN_AT, _TRUNCATED_AT = 25, 10, 6
# The session of a driver that has vanished frees the slot before the default lock_wait_s is over.
_TIMEOUT = "20s"
_HEARTBEAT_S = 1.0
# Waking up for each message of a backlog would cost both sides more than the message does.
_GATHER_S = 0.002
# A server that is busy with other tables says how far it is only if it is asked.
_ASK_S, _FLUSH_S = 0.05, 0.3
# After this long without a transaction, a read ends early, so that the run can report or stop.
_PATIENCE_S = 5.0
_CLOSE_S, _CLOSE_POLL_S = 2.0, 0.002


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
                self._plain = cast("Any", self._pooled.driver_connection)
                self._plain.rollback()
                self._plain.autocommit = True
                options: Any = _options(self._plain) | {"replication": "database"}
                self._line = psycopg.connect(**options, autocommit=True, prepare_threshold=None)
                opened.callback(self._line.close)
                # A pooler may have ignored the option.
                self._line.execute("IDENTIFY_SYSTEM")
                opened.pop_all()
        except (psycopg.Error, engine.dialect.loaded_dbapi.Error, OSError) as error:
            raise NoReplication(
                f"a replication connection failed ({' '.join(redacted(error).split())}). Connect"
                " without a pooler, as a role with REPLICATION, and leave room in max_wal_senders"
            ) from None
        self._errors = psycopg.Error, self._plain.Error

    @contextmanager
    def _failing(self) -> Iterator[None]:
        """Close after an error, and raise it as one of the engine, whatever its driver is."""
        try:
            yield
        except self._errors as error:
            self.close()
            raise sql.exc.DBAPIError(None, None, error) from None

    def _ask(self, statement: str) -> bool:
        with self._plain.cursor() as cursor:
            cursor.execute(statement)
            return any(row[0] for row in cursor.fetchall())

    def _command(self, command: str) -> Any:
        result = self._line.pgconn.exec_(command.encode())
        if result.error_message:
            raise _error_of(result)
        return result

    def timeline_ends(self, timeline: int) -> dict[int, int]:
        """Return the places at which the server's log has left each timeline before this one."""
        with self._failing():
            history = bytes(self._command(f"TIMELINE_HISTORY {timeline}").get_value(0, 1))
        lines = (line.split() for line in history.splitlines())
        entries = ((words[0], *words[1].split(b"/")) for words in lines if _is_entry(words))
        return {int(each): int(high, 16) << 32 | int(low, 16) for each, high, low in entries}

    def close(self) -> None:
        """Close both connections."""
        self._line.close()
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
        self.pid = self.reached_lsn = self._taken_lsn = self._confirmed_lsn = 0
        self.is_late = self._is_in_transaction = False
        self._received: deque[bytes] = deque()
        self._relations: dict[bytes, bytes] = {}
        self._lock, self._closing = threading.Lock(), threading.Event()
        self._thread = threading.Thread(target=self._keep_alive, name="windowed-slot", daemon=True)
        self._socket = selectors.DefaultSelector()

    def start(
        self,
        slot: str,
        publication: str,
        lsn: int,
        settings: Mapping[str, str],
        *,
        fails_over: bool,
    ) -> None:
        """Take the slot. `fails_over` first makes it one that standbys synchronise."""
        from psycopg import ClientCursor

        with self._failing():
            if self._ask(_WOULD_BE_STANDBY):
                self.close()
                raise NoReplication(
                    "synchronous_standby_names would make commits wait for a replication"
                    " connection. List only the real standbys there, by name"
                )
            settings = {**settings, "wal_sender_timeout": _TIMEOUT}
            calls = ", ".join(["set_config(%s, %s, false)"] * len(settings))
            # A replication connection takes no parameters.
            cursor: Any = ClientCursor(self._line)
            words = [word for pair in settings.items() for word in pair]
            self.pid = cursor.execute(f"SELECT pg_backend_pid(), {calls}", words).fetchone()[0]
            if fails_over:
                self._command(f'ALTER_REPLICATION_SLOT "{slot}" (FAILOVER true)')
            self._command(_START.format(slot=slot, publication=publication, lsn=lsn_text(lsn)))
        self.reached_lsn = self._taken_lsn = lsn
        self._socket.register(self._line.pgconn.socket, selectors.EVENT_READ)
        # Python 3.12 starts no thread while it exits. A slow window then costs a new session.
        with suppress(RuntimeError):
            self._thread.start()

    # ------------------------------------------------------------------------
    # Reading

    def continues_at(self, lsn: int) -> bool:
        """Tell whether the next read would have every transaction from this place on."""
        return not (self._line.closed or self._is_in_transaction) and lsn >= self._taken_lsn

    def pass_over(self, start_lsn: int, end_lsn: int) -> None:
        """Let a read from the first place go on at the second, since nothing between is needed."""
        if end_lsn >= self._taken_lsn:
            self._taken_lsn = min(self._taken_lsn, start_lsn)

    def read(self, up_to: int, count_max: int) -> Iterator[bytes]:
        """Yield the transactions before `up_to`, until they have so many messages.

        One is handed out again if the caller stops at its first message. The server describes a
        table once in a session, so that message is repeated before its first change in each read.
        """
        received, undescribed, count = self._received, dict(self._relations), 0
        self.is_late = False
        while self._is_in_transaction or self.reached_lsn < up_to:
            if not (received or self._receive(up_to)):
                self.is_late = True
                return
            data = received.popleft()
            kind = data[0]
            count += kind != _KEEPALIVE
            if kind in _CHANGES:
                if undescribed and data[1:5] in undescribed:
                    yield undescribed.pop(data[1:5])
                yield data
            elif kind != _BEGIN:
                yield from self._noted(data, undescribed)
            else:
                received.appendleft(data)
                self.reached_lsn = max(self.reached_lsn, _LSN(data, 1)[0])
                if self.reached_lsn >= up_to or count > count_max:
                    return
                yield data
                received.popleft()
                self._is_in_transaction, self._taken_lsn = True, self.reached_lsn + 1

    def _noted(self, data: bytes, undescribed: dict[bytes, bytes]) -> list[bytes]:
        """Take note of a message that is no change of a row. Return what to hand out for it."""
        kind = data[0]
        if kind == _COMMIT:
            self._is_in_transaction = False
            self.reached_lsn = max(self.reached_lsn, _LSN(data, _END_LSN_AT)[0])
        elif kind == _KEEPALIVE:
            if not self._is_in_transaction:
                self.reached_lsn = max(self.reached_lsn, _LSN(data, 1)[0])
            return []
        elif kind == _RELATION:
            self._relations[data[1:5]] = data
            undescribed.pop(data[1:5], None)
        elif kind == _TRUNCATE:
            oids = (data[at : at + 4] for at in range(_TRUNCATED_AT, len(data), 4))
            return [*(undescribed.pop(oid) for oid in oids if oid in undescribed), data]
        return [data]

    def _receive(self, up_to: int) -> bool:
        """Wait for a message that brings the read further. Return False if that takes too long."""
        received, started_s, has_flushed = self._received, time.monotonic(), False
        with self._failing():
            while True:
                self._take_arrived()
                while received and received[0][0] == _KEEPALIVE and _LSN(received[0], 1)[0] < up_to:
                    received.popleft()
                if received:
                    return True
                waited_s = 0.0 if self._is_in_transaction else time.monotonic() - started_s
                if waited_s > _PATIENCE_S:
                    return False
                if waited_s > _FLUSH_S and not has_flushed:
                    has_flushed = self._ask(_FLUSH)
                if not self._socket.select(0):
                    time.sleep(_GATHER_S)
                    if not self._socket.select(_ASK_S):
                        self._report(asks=True)

    def _take_arrived(self) -> None:
        """Take what one read of the socket brings, so that the rest stays with the server."""
        with self._lock:
            line, add = self._line.pgconn, self._received.append
            line.consume_input()
            take = line.get_copy_data
            size, data = take(1)
            while size > 0:
                add((data[_HEADER_BYTES:] if data[0] == _DATA else data).tobytes())
                size, data = take(1)
            if size < 0:
                raise _error_of(line.get_result())

    # ------------------------------------------------------------------------
    # Confirming and closing

    def confirm(self, lsn: int) -> None:
        """Let the server delete its log before `lsn`. The next read notices a broken session."""
        self._confirmed_lsn = max(self._confirmed_lsn, lsn)
        with suppress(*self._errors):
            self._report()

    def _report(self, *, asks: bool = False) -> None:
        with self._lock:
            lsn, line = self._confirmed_lsn, self._line.pgconn
            now_us = time.time_ns() // 1000 - EPOCH_US
            line.put_copy_data(_STATUS.pack(b"r", lsn, lsn, lsn, now_us, asks))
            line.flush()

    def _keep_alive(self) -> None:
        with suppress(*self._errors):
            while not (self._closing.wait(_HEARTBEAT_S) or self._ask(_WOULD_BE_STANDBY)):
                self._report()
        self._end()

    def _end(self) -> None:
        """Leave the slot confirmed and free, so that the next command finds it so."""
        holds = _HOLDS.format(pid=self.pid)
        self._wait_while(f"{holds} AND confirmed_flush_lsn < '{lsn_text(self._confirmed_lsn)}'")
        with self._lock:
            self._line.close()
        self._wait_while(holds)
        super().close()

    def _wait_while(self, condition: str) -> None:
        end_s = time.monotonic() + _CLOSE_S
        with suppress(*self._errors):
            while self._ask(condition) and time.monotonic() < end_s:
                time.sleep(_CLOSE_POLL_S)

    def close(self) -> None:
        """Free the slot. The thread does that, since the server may hang."""
        if self._closing.is_set():
            return
        self._closing.set()
        self._socket.close()
        if self._thread.ident is None:
            self._end()
        else:
            self._thread.join(2 * _CLOSE_S)


def _options(connection: Any) -> dict[str, str]:
    """Return the options with which libpq has connected, for psycopg or psycopg2."""
    if not hasattr(connection, "pgconn"):
        return {**connection.info.dsn_parameters, "password": connection.info.password}
    found = connection.pgconn.info
    return {each.keyword.decode(): each.val.decode() for each in found if each.val}


def _error_of(result: Any) -> Exception:
    from psycopg import OperationalError, errors

    error = errors.error_from_result(result)
    if error.sqlstate:
        return error
    return OperationalError(
        result.error_message.decode(errors="replace") or "the session has ended"
    )


def _is_entry(words: list[bytes]) -> bool:
    return bool(words) and words[0].isdigit()
