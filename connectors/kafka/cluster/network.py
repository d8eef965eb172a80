"""Create kafka-python's clients so that they neither wait without end nor repeat a failed login.

By itself, kafka-python blocks its caller where no stop can reach it, and in some calls without a
timeout. After a refused login, its thread logs in ten times a second even if nobody uses the
client. And its `request_timeout_ms` limits a whole request, even while the bytes are moving. It has
no options for any of this, so this module uses the internals of version 3.0.12.

This also runs in Spark's tasks.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from windowed_base.retries.transfers import Uploads
from windowed_base.retries.waiting import CHECK_EVERY_S, current_waits

from ...broker_waits import await_answer

# After a failed login, the client's thread is told again and again to connect this much later.
_POSTPONED_S = 1.0


def create_client(kind: Any, options: Mapping[str, Any], what: str) -> Any:
    """Create a client with the options that it supports, leaving no thread behind on failure.

    Its calls may raise Stopped, ConnectionSilent or ConnectionError. It must then be closed.
    """
    networks: list[Any] = []

    def create_network(**values: Any) -> Any:
        """Stand in for the class of the client's network layer."""
        network = kind.DEFAULT_CONFIG["kafka_client"](**values)
        networks.append(network)
        # Executors may have another version, which then waits in its own way.
        with suppress(AttributeError):
            network.guard = _Guard(network._manager, what)
        return network

    try:
        known = {name: value for name, value in options.items() if name in kind.DEFAULT_CONFIG}
        return kind(**known, kafka_client=create_network)
    except BaseException:
        for network in networks:
            with suppress(Exception):
                network.close()
        raise


def last_transfer_s(client: Any) -> float:
    """Return `_Guard.last_transfer_s` for a consumer or a producer's sender."""
    guard = getattr(getattr(client, "_client", None), "guard", None)
    return 0.0 if guard is None else float(guard.last_transfer_s())


class _Guard:
    """Replaces the methods by which one client connects and blocks."""

    def __init__(self, manager: Any, what: str) -> None:
        self._config = manager.config
        self._loop = manager._net
        self._what = what
        self._login_error: Exception | None = None
        self._lines: list[_Line] = []
        self._looked_s = 0.0
        self._moved_s = 0.0
        self._own_connect = manager._connect
        self._own_delay_s = manager.connection_delay
        self._schedule = self._loop.call_soon_with_future
        manager._connect = self._connect
        manager.connection_delay = self._delay_s
        self._loop.run = self._run

    def check_login(self) -> None:
        """Raise an error if a login has failed, after which this client connects no more."""
        if self._login_error is None:
            return
        if self._config["proxy_url"] is not None:
            raise self._login_error
        # The connection may only have broken. Without a proxy, the next pre-flight check tells.
        raise ConnectionError(f"a login did not succeed ({self._login_error})")

    def last_transfer_s(self) -> float:
        """Return when a long request or its answer last moved. Call it often while waiting."""
        now_s = time.monotonic()
        if now_s - self._looked_s >= CHECK_EVERY_S:
            self._looked_s = now_s
            for line in self._lines:
                line.look()
                self._moved_s = max(self._moved_s, line.moved_s)
        return self._moved_s

    def _run(self, work: Any, *arguments: Any) -> Any:
        ended = threading.Event()
        outcome = self._schedule(work, *arguments)
        outcome.add_both(lambda _: ended.set())

        def poll(seconds: float) -> bool:
            self.check_login()
            if self._loop._io_thread is not None:
                return ended.wait(seconds)
            # A new producer has no thread yet.
            self._loop.poll(timeout_ms=seconds * 1000, future=outcome)
            return ended.is_set()

        request_s = self._config["request_timeout_ms"] / 1000
        timeout_s = max(request_s, current_waits().silence_timeout_s)
        await_answer(poll, self._what, timeout_s, self.last_transfer_s)
        if outcome.exception is not None:
            self.check_login()
            raise outcome.exception
        return outcome.value

    async def _connect(self, node: Any, connection: Any, **more: Any) -> None:
        log_in = connection._sasl_authenticate

        async def log_in_once(*arguments: Any) -> None:
            try:
                await log_in(*arguments)
            except Exception as error:
                self._login_error = error
                raise

        connection._sasl_authenticate = log_in_once
        with suppress(AttributeError):
            still_open = [line for line in self._lines if not line.connection.closed]
            self._lines = [*still_open, _Line(connection)]
        await self._own_connect(node, connection, **more)

    def _delay_s(self, node_id: Any) -> float:
        return float(self._own_delay_s(node_id)) if self._login_error is None else _POSTPONED_S


class _Line:
    """Makes one connection's requests time out only after a silence.

    Attributes:
        connection: kafka-python's connection to a broker.
        moved_s: When a long request or its answer last moved. Short ones do not count, since a
            client that gets nowhere still receives empty fetches and errors.
    """

    def __init__(self, connection: Any) -> None:
        self.connection = connection
        self.moved_s = 0.0
        self._uploads = Uploads()
        self._oldest_request: int | None = None
        self._read_s = 0.0
        self._own_time_out = connection._request_timed_out
        connection._request_timed_out = self._time_out

    def look(self) -> None:
        """Update `moved_s`."""
        # The client's thread may end the request or the connection at any moment.
        with suppress(AttributeError, IndexError):
            transport = self.connection.transport
            read_s = transport.last_read
            request = self.connection.in_flight_requests[0][0]
            is_arriving = request == self._oldest_request and read_s > self._read_s
            self._oldest_request = request
            self._read_s = read_s
            if self._uploads.have_moved([transport._sock.fileno()]) or is_arriving:
                self.moved_s = time.monotonic()

    def _time_out(self, answer: Any, sent_s: float, due_s: float) -> None:
        """Runs in the client's thread. A request also waits for the answers to earlier ones."""
        if self.connection.closed or answer.is_done:
            return
        alive_s = max(self.moved_s, self.connection.transport.last_read)
        new_due_s = alive_s + due_s - sent_s
        if new_due_s <= time.monotonic():
            self._own_time_out(answer, sent_s, due_s)
            return
        loop = self.connection.net
        timer = loop.call_at(new_due_s, lambda: self._time_out(answer, alive_s, new_due_s))
        answer.add_both(lambda _: loop.cancel(timer))
