"""The server of `--http`: /metrics, /health and the status page of one running job."""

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

from windowed.monitoring import page
from windowed.monitoring.health import Health, JobState
from windowed.monitoring.json_lines import Event, EventLines, parse_event, read_events
from windowed.monitoring.prometheus import PrometheusListener
from windowed.monitoring.tracker import HealthTracker, WatchesHealth
from windowed.progress import Listener
from windowed.run_errors import CannotListen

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


class StatusSite(WatchesHealth):
    """Answers requests from what its `listeners` have heard, and never asks a connector."""

    def __init__(self, pipeline: str, history: Path | None = None) -> None:
        from prometheus_client import CollectorRegistry

        self._pipeline = pipeline
        self._tracker: HealthTracker | None = None
        # The job may count the same events in the global registry.
        self._registry = CollectorRegistry()
        self._events: deque[Event] = deque(maxlen=_EVENTS_MAX)
        if history:
            with suppress(OSError):
                self._events.extend(read_events(history, pipeline))
        self.listeners: list[Listener] = [
            self,
            PrometheusListener(registry=self._registry),
            EventLines(self._keep_event, pipeline),
        ]

    def watch_health(self, tracker: HealthTracker) -> None:
        """Keep the tracker."""
        self._tracker = tracker

    def respond(self, path: str) -> _Response:
        """Return the answer to a request for this path."""
        from prometheus_client import generate_latest

        if path == "/metrics":
            metrics = generate_latest(self._registry)
            return _Response(HTTPStatus.OK, "text/plain; version=0.0.4", metrics)
        if path == "/health":
            health = self._health()
            status = HTTPStatus.OK if health.is_well else HTTPStatus.SERVICE_UNAVAILABLE
            body = json.dumps(health.to_json(), indent=2) + "\n"
            return _Response(status, "application/json", body.encode())
        if path == "/":
            html = page.render_live(self._health(), list(self._events.copy()))
            return _Response(HTTPStatus.OK, "text/html", html.encode(errors="replace"))
        return _Response(HTTPStatus.NOT_FOUND, "text/plain", b"Try /, /health or /metrics.\n")

    def _health(self) -> Health:
        if self._tracker is None:
            return Health(self._pipeline, JobState.STARTING)
        return self._tracker.health()

    def _keep_event(self, line: str) -> None:
        self._events.append(parse_event(json.loads(line)))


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
