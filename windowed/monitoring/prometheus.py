"""PrometheusListener: a pipeline's measurements as metrics of prometheus-client."""

from __future__ import annotations

import importlib.util
import logging
import threading
from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING
from weakref import WeakKeyDictionary

from windowed.model.health import JobState
from windowed.monitoring.tracker import HealthTracker, WatchesHealth
from windowed.progress import Listener, WindowMetrics, is_failure
from windowed_base.arguments import known_arguments
from windowed_base.messages.errors import BadArgument, KitWarning
from windowed_base.model.values import Lag

if TYPE_CHECKING:
    from wsgiref.simple_server import WSGIServer

    from prometheus_client import CollectorRegistry

    from windowed_base.model.window import Window

logger = logging.getLogger(__name__)

# From a small window without Spark to a nightly batch.
BUCKETS_S = (0.01, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30, 60, 300, 900, 3600)

# A registry accepts each name once, and a port one server, so all listeners share them.
_lock = threading.Lock()
_families: WeakKeyDictionary[CollectorRegistry, _Families] = WeakKeyDictionary()
_servers: dict[tuple[str, int | None, CollectorRegistry | None], WSGIServer] = {}


@known_arguments
class PrometheusListener(Listener):
    """Exports the metrics that docs/operating/monitoring.md lists, with the label `pipeline`.

    Pipelines in one process may share a listener, a registry and a port. Without `registry`, the
    listener can be pickled, as Spark Connect requires.

    Args:
        port: Serve the registry over HTTP on this port, from the first run on. Default: no server.
        address: The address to listen on. Default: "127.0.0.1", which only this machine can reach.
        registry: A `CollectorRegistry`. Default: the global one of prometheus-client.

    Raises:
        BadArgument: prometheus-client is not installed, or an argument is invalid. If the port
            cannot be opened, the run raises this before it writes anything.

    Example:
        >>> from prometheus_client import CollectorRegistry
        >>> registry = CollectorRegistry()
        >>> listener = PrometheusListener(registry=registry)
        >>> listener.for_pipeline("orders").measured(WindowMetrics("orders", 7, rows=120))
        >>> registry.get_sample_value("windowed_read_rows_total", {"pipeline": "orders"})
        120.0
    """

    def __init__(
        self,
        port: int | None = None,
        *,
        address: str = "127.0.0.1",
        registry: CollectorRegistry | None = None,
    ) -> None:
        if importlib.util.find_spec("prometheus_client") is None:
            allowed = "It needs a package that is not installed. Run pip install prometheus-client"
            raise BadArgument(argument="listeners", value="PrometheusListener", allowed=allowed)
        from prometheus_client import CollectorRegistry

        if port is not None and (type(port) is not int or not 0 < port < 2**16):
            allowed = "Pass a whole number from 1 to 65535, or None to start no server"
            raise BadArgument(argument="port", value=port, allowed=allowed)
        if not address or type(address) is not str:
            allowed = "Pass an address of this machine, such as '127.0.0.1'"
            raise BadArgument(argument="address", value=address, allowed=allowed)
        given: object = registry
        if not isinstance(given, CollectorRegistry | None):
            allowed = "Pass a prometheus_client.CollectorRegistry, or None for the global one"
            raise BadArgument(argument="registry", value=registry, allowed=allowed)
        self._endpoint = address, port, registry

    def for_pipeline(self, pipeline: str) -> Listener:
        """Start the server if needed, and return the listener for this pipeline's series."""
        from prometheus_client import REGISTRY

        address, port, registry = self._endpoint
        registry = registry or REGISTRY
        with _lock:
            if registry not in _families:
                _families[registry] = _Families(registry)
            if port is not None and self._endpoint not in _servers:
                _servers[self._endpoint] = _serve(address, port, registry)
            return _Series(_families[registry], pipeline)

    def close(self) -> None:
        """Stop the server on this listener's port. Otherwise it ends with the process."""
        with _lock:
            if server := _servers.pop(self._endpoint, None):
                server.shutdown()
                server.server_close()


def _serve(address: str, port: int, registry: CollectorRegistry) -> WSGIServer:
    from prometheus_client import start_http_server

    try:
        server, _ = start_http_server(port, address, registry)
    except OSError as error:
        allowed = (
            f"PrometheusListener cannot listen on {address}:{port} ({error.strerror})."
            " Give each process a free port, on an address of this machine"
        )
        raise BadArgument(argument="port", value=port, allowed=allowed) from error
    logger.info("Serving metrics on %s:%d", address, port)
    return server


class _Families:
    """The metrics of one registry."""

    def __init__(self, registry: CollectorRegistry) -> None:
        from prometheus_client import Counter, Gauge, Histogram

        def counter(name: str, text: str, *labels: str) -> Counter:
            return Counter(name, text, ["pipeline", *labels], "windowed", registry=registry)

        def gauge(name: str, text: str, *labels: str) -> Gauge:
            return Gauge(name, text, ["pipeline", *labels], "windowed", registry=registry)

        self.windows = counter("windows_total", "Windows committed.")
        self.rows = counter("read_rows_total", "Records read from inputs.")
        self.bytes = counter("read_bytes_total", "Bytes read from inputs.")
        self.written = counter("written_rows_total", "Rows given to a sink.", "sink")
        self.applied = counter("applied_rows_total", "Rows that a sink applied.", "sink")
        self.dead_letters = counter("dead_letter_rows_total", "Rows that a sink set aside.", "sink")
        self.ignored = counter("ignored_rows_total", "Rows that a sink left out.", "sink")
        self.aside = counter("set_aside_rows_total", "Records that inputs set aside.")
        self.left_out = counter("left_out_lines_total", "Titles and sums that inputs left out.")
        self.duplicates = counter("duplicate_rows_total", "Duplicates that inputs dropped.")
        self.steps = counter("step_seconds_total", "Time that windows spent in a step.", "step")
        self.failures = counter("failures_total", "Runs or micro-batches that failed.")
        self.warnings = counter("warnings_total", "Warnings, by their class.", "warning")
        self.lag_records = gauge("lag_records", "Records that an input has not read.", "input")
        self.lag_bytes = gauge("lag_bytes", "Bytes that an input has not read.", "input")
        self.lag_seconds = gauge("lag_seconds", "How long an input's data has waited.", "input")
        self.lag_unknown = gauge("lag_unknown", "1 if an input's lag is unknown.", "input")
        self.healthy = gauge("healthy", "0 if the job is stalled, failing or has failed, else 1.")
        self.state = gauge("state", "1 for the job's current state, and 0 for others.", "state")
        self.window = gauge("last_window_id", "The last window committed.")
        self.commit = gauge("last_commit_timestamp_seconds", "When a window was last committed.")
        self.success = gauge(
            "last_success_timestamp_seconds", "The last commit, idle poll or normal end, or 0."
        )
        self.duration = Histogram(
            "windowed_window_duration_seconds",
            "Time that a window took.",
            ["pipeline"],
            registry=registry,
            buckets=BUCKETS_S,
        )


class _Series(WatchesHealth):
    """Updates the series of one pipeline."""

    def __init__(self, families: _Families, pipeline: str) -> None:
        self._families = families
        self._pipeline = pipeline
        self._failed = False
        self._is_held_back = False
        self._tracker: HealthTracker | None = None
        # Alerts need these from the start: `increase` misses the first value of a new series.
        counts = families.windows, families.aside, families.left_out, families.failures
        for family in (*counts, families.duplicates, families.success):
            family.labels(pipeline)

    def watch_health(self, tracker: HealthTracker) -> None:
        """Have each scrape ask the tracker, because a stuck run reports no events."""

        def is_in(state: JobState) -> bool:
            return tracker.health().state is state

        def lag_s(name: str) -> float:
            return tracker.health().lag[name].seconds or 0.0

        def is_unknown(name: str) -> bool:
            return name in tracker.health().inputs_with_unknown_lag

        self._tracker = tracker
        families = self._families
        families.healthy.labels(self._pipeline).set_function(lambda: tracker.health().is_well)
        for state in JobState:
            if state not in (JobState.KILLED, JobState.UNKNOWN):
                families.state.labels(self._pipeline, state).set_function(partial(is_in, state))
        for name in tracker.health().lag:
            families.lag_seconds.labels(self._pipeline, name).set_function(partial(lag_s, name))
            unknown = families.lag_unknown.labels(self._pipeline, name)
            unknown.set_function(partial(is_unknown, name))
        self._note_last_commit()

    def committed(self, window: Window) -> None:
        self._families.window.labels(self._pipeline).set(window.id)
        self._note_last_commit()

    def _note_last_commit(self) -> None:
        """After a start, give the time of an earlier run's commit, as /health does."""
        if self._tracker is not None and (moment := self._tracker.health().last_commit):
            self._families.commit.labels(self._pipeline).set(moment.timestamp())

    def planned(self, window: Window, *, replay: bool) -> None:
        for sink in window.sinks:
            self._families.dead_letters.labels(self._pipeline, sink)

    def measured(self, metrics: WindowMetrics) -> None:
        families, pipeline = self._families, self._pipeline
        families.windows.labels(pipeline).inc()
        families.aside.labels(pipeline).inc(metrics.set_aside)
        families.left_out.labels(pipeline).inc(metrics.left_out)
        if metrics.rows is not None:
            families.rows.labels(pipeline).inc(metrics.rows)
        if metrics.bytes is not None:
            families.bytes.labels(pipeline).inc(metrics.bytes)
        for sink, rows in metrics.written.items():
            families.written.labels(pipeline, sink).inc(rows)
        for sink, counts in metrics.counts.items():
            families.applied.labels(pipeline, sink).inc(counts.applied)
            families.dead_letters.labels(pipeline, sink).inc(counts.dead_letters)
            families.ignored.labels(pipeline, sink).inc(counts.ignored)
        for step, seconds in metrics.seconds.items():
            families.steps.labels(pipeline, step).inc(seconds)
        families.duration.labels(pipeline).observe(metrics.elapsed_s)
        families.window.labels(pipeline).set(metrics.window_id)
        families.commit.labels(pipeline).set_to_current_time()
        # One input may be held back for hours while another fills the windows.
        self._is_held_back = self._tracker is not None and not self._tracker.health().is_well
        self._note_progress(metrics.lag)

    def dropped_duplicates(self, count: int) -> None:
        self._families.duplicates.labels(self._pipeline).inc(count)

    def polled(self, lag: Mapping[str, Lag]) -> None:
        self._is_held_back = any(unread.held_back or unread.unfollowed for unread in lag.values())
        self._note_progress(lag)

    def warned(self, warning: KitWarning) -> None:
        self._families.warnings.labels(self._pipeline, type(warning).__name__).inc()

    def failed(self, error: BaseException) -> None:
        self._failed = True
        if is_failure(error):
            self._families.failures.labels(self._pipeline).inc()

    def ended(self) -> None:
        if not self._failed:
            self._note_progress({})

    def _note_progress(self, lag: Mapping[str, Lag]) -> None:
        if not self._is_held_back:
            self._families.success.labels(self._pipeline).set_to_current_time()
        # An earlier figure, such as a 0 from before the backlog, is no longer true.
        for name in self._tracker.health().inputs_with_unknown_lag if self._tracker else ():
            for family in (self._families.lag_records, self._families.lag_bytes):
                with suppress(KeyError):
                    family.remove(self._pipeline, name)
        for name, unread in lag.items():
            if unread.records is not None:
                self._families.lag_records.labels(self._pipeline, name).set(unread.records)
            if unread.bytes is not None:
                self._families.lag_bytes.labels(self._pipeline, name).set(unread.bytes)
