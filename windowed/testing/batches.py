"""`run_batches`: plays Spark for a `foreachBatch` function, with DuckDB in place of its targets."""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Collection, Iterable
from contextlib import ExitStack, suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING, Any
from uuid import uuid4

from windowed.jobs.job import Job
from windowed.jobs.refusals import OtherQuery
from windowed.jobs.stream import StreamWriter
from windowed.progress import Listener
from windowed.spark.classic import QueryRun
from windowed.spark.frames import is_frame, refuse_streaming, type_name
from windowed.testing.fakes import ListSink
from windowed.testing.faults import Crash
from windowlog.arguments import known_arguments
from windowlog.errors import BadArgument
from windowlog.retry import RetryPolicy
from windowlog.rows.modes import WriteMode, overwrite

if TYPE_CHECKING:
    from duckdb import DuckDBPyConnection

    from windowlog.contracts import Frame, Sink
    from windowlog.window import Window

# The arguments of JdbcSink that say how to reach a database, and not what to store there.
_ACCESS = ("database", "password", "user", "properties", "load", "spool", "ledger_table")
_NO_RETRIES = RetryPolicy(window_attempts=1, run_attempts=1)


@known_arguments
def run_batches(
    function: Callable[[Any, int], object],
    frames: Iterable[Frame],
    *,
    repeat: Collection[int] = (),
    crash: Collection[int] = (),
    database: DuckDBPyConnection | None = None,
    keep: Collection[str] = (),
) -> DuckDBPyConnection:
    """Call a `foreachBatch` function with static frames, and return a DuckDB with what it wrote.

    No query is started. Each `exactly_once` that the function uses writes to DuckDB instead of its
    targets, and leaves its checkpoint and recordings alone. A JdbcSink keeps its tables and modes.
    Any other sink becomes a table with the sink's name, but a ListSink stays as it is.

    Args:
        function: What you pass to `foreachBatch`.
        frames: A DataFrame or an Arrow table for each batch. Their ids count from 0.
        repeat: The batches that run twice, as after a crash before Spark's commit. Default: none.
        crash: The batches that crash after the first sink's commit, and run again. Default: none.
        database: An open connection, in which you may have created tables. Default: a new one.
        keep: The names of sinks that write to their real targets. Default: none.

    Raises:
        BadArgument: An argument is invalid. Errors that would fail the query are raised too.

    Example:
        >>> import pyarrow
        >>> from jdbc_sink import JdbcSink
        >>> from windowed import exactly_once
        >>> sink = JdbcSink("sqlite:///shop.db", table="orders")
        >>> write = exactly_once("orders", sinks={"shop": sink})
        >>> with run_batches(write, [pyarrow.table({"id": [7]})], repeat=[0]) as database:
        ...     database.sql("FROM orders").fetchall()
        [(7,)]
    """
    import duckdb

    batches = _checked_frames(frames)
    _check_options(len(batches), repeat, crash, keep)
    given: object = database
    if database is None:
        database = duckdb.connect()
    elif not isinstance(given, duckdb.DuckDBPyConnection):
        allowed = "Pass a connection from duckdb.connect()"
        raise BadArgument(argument="database", value=type_name(database), allowed=allowed)
    with ExitStack() as stack:
        folder = Path(stack.enter_context(TemporaryDirectory(prefix="windowed-batches-")))
        query = _Query(folder, _Targets(database, keep))
        stack.callback(setattr, StreamWriter, "stand_in", StreamWriter.stand_in)
        stack.callback(query.stop)
        StreamWriter.stand_in = query.stand_in
        for batch_id, frame in enumerate(batches):
            query.plan(batch_id)
            if batch_id in crash:
                query.crash.is_due = True
                with suppress(Crash):
                    query.call(function, frame, batch_id)
                query.stop()
            if batch_id in repeat:
                query.call(function, frame, batch_id)
                query.stop()
            query.call(function, frame, batch_id)
    return database


def _checked_frames(frames: Any) -> list[Frame]:
    allowed = "Pass a list with a DataFrame or a pyarrow.Table for each batch"
    if is_frame(frames) or not isinstance(frames, Iterable):
        raise BadArgument(argument="frames", value=type_name(frames), allowed=allowed)
    batches = list(frames)
    for frame in batches:
        if not is_frame(frame):
            raise BadArgument(argument="frames", value=[type_name(frame)], allowed=allowed)
        refuse_streaming(frame, "A frame for run_batches")
    return batches


def _check_options(count: int, repeat: object, crash: object, keep: object) -> None:
    for argument, ids in (("repeat", repeat), ("crash", crash)):
        if not isinstance(ids, Collection) or any(one not in range(count) for one in ids):
            allowed = f"Pass a list of batch ids below {count}"
            raise BadArgument(argument=argument, value=ids, allowed=allowed)
    if isinstance(keep, str) or not isinstance(keep, Collection):
        raise BadArgument(argument="keep", value=keep, allowed="Pass a list of names of sinks")


class _CrashAfterSink(Listener):
    is_due = False
    has_happened = False

    def held(self, window: Window, sink: str) -> None:
        self.has_happened = self.is_due
        self.check()

    def check(self) -> None:
        """A bare `except:` must not bring the driver back to life."""
        if self.has_happened:
            raise Crash


class _Query(QueryRun):
    """Keeps a checkpoint as Spark does. After `stop`, the next call is that of a new driver."""

    def __init__(self, folder: Path, targets: _Targets) -> None:
        self._execution = None  # What only a JVM knows takes its fallback.
        self.root = f"file:{folder}"
        self.id = str(uuid4())
        self.crash = _CrashAfterSink()
        self.checks: list[Callable[[], None]] = []
        self._folder = folder
        self._targets = targets
        self._writers: dict[StreamWriter, _Writer] = {}
        (folder / "offsets").mkdir()
        (folder / "metadata").write_text(json.dumps({"id": self.id}))

    def plan(self, batch_id: int) -> None:
        settings = json.dumps({"batchTimestampMs": time.time_ns() // 10**6})
        (self._folder / f"offsets/{batch_id}").write_text(f"v1\n{settings}\n{batch_id}")

    def call(self, function: Callable[[Any, int], object], frame: Frame, batch_id: int) -> None:
        self.checks = []
        try:
            function(frame, batch_id)
            self.crash.check()
            for check in self.checks:
                check()
        except OtherQuery as error:
            # Its remedies need a checkpoint that lasts.
            allowed = (
                "A job or an earlier test has written to it, and each run_batches is a new query."
                " Use a new ListSink, or a new database or folder for a sink in keep="
            )
            raise BadArgument(
                argument="sink", value=error.values["sink"], allowed=allowed
            ) from None

    def stand_in(self, writer: StreamWriter) -> StreamWriter:
        self.crash.check()
        if writer not in self._writers:
            job = writer._job
            sinks = {name: self._targets.sink_for(name, sink) for name, sink in job.sinks.items()}
            place = self._folder / "recordings" if job.recording_place else None
            listeners = [*job.listeners, self.crash]
            job = Job(job.name, sinks, job.transform, listeners, _NO_RETRIES, not place, place)
            self._writers[writer] = _Writer(job, self)
        return self._writers[writer]

    def stop(self) -> None:
        for writer in self._writers.values():
            writer.close()
            writer._query = None
        self._writers, self.crash = {}, _CrashAfterSink()

    def is_active(self) -> bool:
        return True

    def is_past_replay(self) -> bool:
        return True  # No other code has run these batches.

    def when_ended(self, action: Callable[[], None]) -> None:
        """`stop` closes the writers."""


class _Writer(StreamWriter):
    """Asks the imitated query what a writer otherwise asks Spark."""

    def __init__(self, job: Job, query: _Query) -> None:
        super().__init__(job, None, None)
        self._imitated = query

    def _query_id(self, frame: Frame) -> str:
        return self._imitated.id

    def _find_run(self, frame: Frame, query_id: str) -> QueryRun:
        return self._imitated

    def _check_before_commit(self, check: Callable[[], None]) -> bool:
        self._imitated.checks.append(check)
        return True


class _Targets:
    """Makes the sinks that write to DuckDB."""

    def __init__(self, database: DuckDBPyConnection, keep: Collection[str]) -> None:
        self._database = database
        self._keep = keep
        # A second call with the same database is another query, which one ledger would refuse.
        self._ledger = f"window_ledger_{uuid4().hex[:8]}"
        # By table, the real database or sink that it stands for.
        self._origins: dict[str, object] = {}

    def sink_for(self, name: str, sink: Sink) -> Sink:
        from jdbc_sink import JdbcSink

        if name in self._keep or isinstance(sink, ListSink):
            return sink
        options: dict[str, Any]
        if isinstance(sink, JdbcSink):
            # A subclass keeps its methods and attributes.
            copy, origin = object.__new__(type(sink)), sink._arguments["database"]
            vars(copy).update(vars(sink))
            options = {key: value for key, value in sink._arguments.items() if key not in _ACCESS}
        else:
            copy, origin = object.__new__(JdbcSink), sink.identity().target
            options = {"tables": dict.fromkeys(sink.tables, "append")}
            if not sink.tables:
                options = {"table": name, "mode": _mode_of(sink), "evolve": "add_columns"}
        if (table := options.get("table")) and self._origins.setdefault(table, origin) != origin:
            options["table"] = f"{table}_{name}"
        for one in filter(None, [table, options.get("dead_letters"), *sink.tables]):
            if schema := one.rpartition(".")[0].strip('"`[]').replace('"', '""'):
                self._database.execute(f'CREATE SCHEMA IF NOT EXISTS "{schema}"')
        JdbcSink.__init__(copy, self._database, ledger_table=self._ledger, **options)
        return copy


def _mode_of(sink: Sink) -> WriteMode:
    """Return the mode that does to a table what this sink does to its target."""
    mode = sink.mode_of_table(None)
    if any(kind.__module__ == "lake_sink.sink" for kind in type(sink).__mro__):
        return mode
    return overwrite(by=mode.by, allow_empty=True) if mode.name == "overwrite" else WriteMode()
