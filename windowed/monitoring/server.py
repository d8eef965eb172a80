"""The server of `--http`: /metrics, /health, /live and the status page of one running job."""

from __future__ import annotations

import json
import logging
import socket
import threading
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from socketserver import ThreadingTCPServer
from typing import Any, NamedTuple

from windowed.model.run_errors import CannotListen
from windowed.monitoring import page
from windowed.monitoring.json_lines import Event, EventLines, parse_event, read_events
from windowed.monitoring.prometheus import PrometheusListener
from windowed.monitoring.tracker import HealthTracker
from windowed.progress import Listener

logger = logging.getLogger(__name__)

# Enough for the page's charts, and little enough to draw them beside a busy job.
_EVENTS_MAX = 1000
# The server notices the job's end within this time.
_POLL_S = 0.2


class Endpoint(NamedTuple):
    """Where the server listens. With port 0, the system chooses a free one."""

    address: str
    port: int

    def __str__(self) -> str:
        host = f"[{self.address}]" if ":" in self.address else self.address
        return f"{host}:{self.port}"


class _Response(NamedTuple):
    status: HTTPStatus
    content_type: str
    body: bytes


class StatusSite:
    """Answers requests from the tracker and from its `listeners`, and never asks a connector."""

    def __init__(self, tracker: HealthTracker) -> None:
        from prometheus_client import CollectorRegistry

        self._tracker = tracker
        # The job may count the same events in the global registry.
        self._registry = CollectorRegistry()
        self._events: deque[Event] = deque(maxlen=_EVENTS_MAX)
        self.listeners: list[Listener] = [
            PrometheusListener(registry=self._registry),
            _EventKeeper(self._events),
        ]

    def add_history(self, history: Path, pipeline: str) -> None:
        """Put the events of earlier runs before those of this one."""
        with suppress(OSError):
            events = [*read_events(history, pipeline), *self._events]
            self._events.clear()
            self._events.extend(events)

    def respond(self, path: str) -> _Response:
        """Return the answer to a request for this path."""
        from prometheus_client import generate_latest

        if path == "/metrics":
            metrics = generate_latest(self._registry)
            return _Response(HTTPStatus.OK, "text/plain; version=0.0.4", metrics)
        if path == "/live":
            return _Response(HTTPStatus.OK, "text/plain", b"The job's process is alive.\n")
        health = self._tracker.health()
        if path == "/health":
            status = HTTPStatus.OK if health.is_well else HTTPStatus.SERVICE_UNAVAILABLE
            body = json.dumps(health.to_json(), indent=2) + "\n"
            return _Response(status, "application/json", body.encode())
        if path == "/":
            html = page.render_live(health, list(self._events.copy()))
            return _Response(HTTPStatus.OK, "text/html", html.encode(errors="replace"))
        known = b"Try /, /health, /live or /metrics.\n"
        return _Response(HTTPStatus.NOT_FOUND, "text/plain", known)


class _EventKeeper(Listener):
    """Keeps a run's events for the page."""

    def __init__(self, events: deque[Event]) -> None:
        self._events = events

    def for_pipeline(self, pipeline: str) -> Listener:
        return EventLines(lambda line: self._events.append(parse_event(json.loads(line))), pipeline)


@contextmanager
def serving(site: StatusSite, endpoint: Endpoint) -> Iterator[Endpoint]:
    """Serve the site while the block runs, and yield where it is. Raises CannotListen."""
    try:
        server = _Server(site, endpoint)
    except OSError as error:
        raise CannotListen(endpoint=str(endpoint), reason=error.strerror) from error
    with server:
        threading.Thread(
            target=server.serve_forever, args=(_POLL_S,), name="windowed-http", daemon=True
        ).start()
        try:
            yield Endpoint(endpoint.address, server.server_address[1])
        finally:
            server.shutdown()


class _Server(ThreadingTCPServer):
    """Unlike HTTPServer, it does not look up its own name, which hangs while DNS is down."""

    allow_reuse_address = True
    daemon_threads = True

    def __init__(self, site: StatusSite, endpoint: Endpoint) -> None:
        self.site = site
        self.address_family = socket.AF_INET6 if ":" in endpoint.address else socket.AF_INET
        super().__init__(endpoint, _Handler)


class _Handler(BaseHTTPRequestHandler):
    """Answers GET and HEAD. The base class refuses every other method."""

    server: _Server
    # The seconds for which a silent client keeps its thread.
    timeout = 10

    def handle(self) -> None:
        with suppress(ConnectionError):  # A client that hangs up is no news for the job's output.
            super().handle()

    def do_GET(self) -> None:
        self.wfile.write(self._send_head().body)

    def do_HEAD(self) -> None:
        self._send_head()

    def _send_head(self) -> _Response:
        response = self.server.site.respond(self.path.partition("?")[0])
        self.send_response(response.status)
        self.send_header("Content-Type", f"{response.content_type}; charset=utf-8")
        self.send_header("Content-Length", str(len(response.body)))
        self.send_header("Cache-Control", "no-store")
        self.end_headers()
        return response

    def version_string(self) -> str:
        return "windowed"

    def log_message(self, template: str, /, *values: Any) -> None:
        logger.debug("%r", template % values)
