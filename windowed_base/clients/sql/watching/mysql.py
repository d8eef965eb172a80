"""Wakes a thread that waits for MySQL or MariaDB in PyMySQL."""

from __future__ import annotations

import errno
import io
import socket
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from windowed_base.clients.sql.watching.sessions import MySqlSession, Session
from windowed_base.clients.sql.watching.watch import Watch
from windowed_base.retries.waiting import CHECK_EVERY_S

_SERVER_LOST = 2013
_IN_TRANSACTION = 1
_BUFFER_BYTES = 2**16


class PyMySqlWatch(Watch):
    """Gives PyMySQL a socket that waits in short steps."""

    def __init__(self, connection: Any, what: str) -> None:
        super().__init__(connection, what)
        self._socket = connection._sock
        watched = _WatchedSocket(self._socket, self)
        connection._rfile.close()
        connection._rfile = io.BufferedReader(watched, _BUFFER_BYTES)
        connection._sock = watched

    @staticmethod
    def broken_error(reason: str) -> Exception:
        """Return an OperationalError with the number of a lost connection."""
        import pymysql

        return pymysql.OperationalError(_SERVER_LOST, reason)

    @classmethod
    def connect(cls, connect: Callable[..., Any], options: dict[str, Any]) -> Any:
        """Limit the reads too, since `connect_timeout` ends before the server's greeting."""
        connection = connect(**options | {"read_timeout": options.get("connect_timeout")})
        connection._read_timeout = options.get("read_timeout")
        return connection

    def query(self, statement: str) -> list[Any]:
        """Return the rows. Only a query of an InnoDB table would begin a transaction."""
        from pymysql.cursors import Cursor

        with Cursor(self._connection()) as cursor:
            cursor.execute(statement)
            return list(cursor.fetchall())

    def place(self) -> dict[str, Any]:
        """Name the host that has accepted the connection."""
        return {"host": self._connection().host, "port": self._connection().port}

    def _identify(self) -> Session:
        return MySqlSession.identify(self.query, self._connection().thread_id())

    def _fileno(self) -> int:
        return int(self._socket.fileno())

    def _is_outside_transaction(self) -> bool:
        connection = self._connection()
        return connection.open and not connection.server_status & _IN_TRANSACTION

    def _cut(self) -> None:
        with suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)
        # After a shutdown, an open TLS socket would read and write plain text.
        self._socket.close()
        if (result := self._connection()._result) is not None:
            result.unbuffered_active = False  # Closing its cursor would try to read the other rows.


class _WatchedSocket(io.RawIOBase):
    """The methods of a socket and of its file that PyMySQL uses."""

    def __init__(self, line: socket.socket, watch: Watch) -> None:
        self._line = line
        self._watch = watch
        self._timeout_s = line.gettimeout()
        line.settimeout(CHECK_EVERY_S)

    def settimeout(self, seconds: float | None) -> None:
        """Note the user's read_timeout or write_timeout."""
        self._timeout_s = seconds

    def fileno(self) -> int:
        """Return the socket's descriptor."""
        return self._line.fileno()

    def readable(self) -> bool:
        """Return True."""
        return True

    def readinto(self, buffer: Any) -> int:
        """Wait for some bytes, and return their number."""
        return self._transfer(self._line.recv_into, buffer)

    def sendall(self, data: bytes) -> None:
        """Send all of the bytes."""
        left = memoryview(data)
        while left:
            left = left[self._transfer(self._line.send, left) :]

    def close(self) -> None:
        """Close the socket."""
        super().close()
        self._line.close()

    def _transfer(self, move: Callable[[Any], int], buffer: Any) -> int:
        began_s = time.monotonic()
        try:
            while True:
                try:
                    return move(buffer)
                except TimeoutError as error:
                    is_late = self._timeout_s and time.monotonic() - began_s >= self._timeout_s
                    # With ETIMEDOUT, the system has given the connection up.
                    if is_late or error.errno == errno.ETIMEDOUT:
                        raise
                self._watch.note_silence()
        finally:
            self._watch.end_silence()
