"""FileInput: reads the growing files of a folder, each byte once."""

from __future__ import annotations

import logging
import os
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from dataclasses import replace
from datetime import datetime
from functools import partial
from typing import TYPE_CHECKING, Any

from connectors.files import repairs
from connectors.files.detection import LakeTables, warn_of_roll_ups
from connectors.files.errors import (
    FileChanged,
    FileInDoubt,
    FileRewritten,
    FileTruncated,
    FolderValueChanged,
    NothingMatches,
    Notices,
    UnreadVanished,
)
from connectors.files.filesystems.base import ALL_FILES, OpenFile, Tree
from connectors.files.filesystems.local import LocalFileSystem, is_mounted_bucket, link_to
from connectors.files.filesystems.locator import Decompressor, Locator
from connectors.files.filesystems.removers import remover_for
from connectors.files.filesystems.watching import Watcher
from connectors.files.formats import Format, find_format
from connectors.files.formats._rows import changed_folders
from connectors.files.formats._typed import TypedFormat
from connectors.files.planning.cleanup import Cleanup
from connectors.files.planning.edits import Edits
from connectors.files.planning.index import (
    FileRange,
    Index,
    part_keys,
    printable,
    range_key,
    ranges_of,
    to_part,
    withdrawn_ranges,
)
from connectors.files.planning.matching import Matcher, Matches
from connectors.files.planning.planner import Cutter, Planner, Tails
from connectors.files.planning.resets import Seeker
from connectors.files.planning.scopes import Scope, named
from connectors.files.read_errors import BadFileRecord, ColumnsMismatch, TooManyRejects
from connectors.files.reading.checker import Checker
from connectors.files.reading.inference import Sampler
from connectors.files.reading.left_out import LeftOutReport
from connectors.files.reading.problems import record_named
from connectors.files.reading.reader import Reader, Request
from connectors.files.reading.schemas import RULES, NoSchema, Schemas, logged_schema
from connectors.files.reading.zones import DefaultZone, logged_zone, with_zone
from connectors.files.settings import (
    MAX_REJECTS,
    Settings,
    change_fields,
    check_metadata,
    checked_reader,
    column_fields,
    configured,
    declared_types,
    filesystem_at,
    plan_fields,
    reject_fields,
    utc_now,
)
from connectors.tasks import as_dataframe
from windowlog.access.hdfs.paths import (
    HdfsPlace,
)
from windowlog.arguments import known_arguments
from windowlog.caller import words
from windowlog.contracts import (
    ChecksReplays,
    ExplainsErrors,
    HandsOverRows,
    InfersColumns,
    InfersSchema,
    Input,
    ReadsFiles,
    RecordCounts,
    ReleasesData,
    RereadsData,
    SetsAside,
    SkipsPieces,
    WatchesSource,
)
from windowlog.errors import BadArgument, SourceChanged, tell, warn
from windowlog.findings import Findings
from windowlog.values import Bounds, Json, Lag, Plan, Seek, Skip
from windowlog.wiring import InputIdentity
from windowlog.words import Fix

if TYPE_CHECKING:
    import pyarrow
    from pyspark.sql import SparkSession
    from pyspark.sql.types import StructType

    from windowlog.contracts import Frame, InputContext

logger = logging.getLogger(__name__)

# Plans are kept until they are folded, and a fold costs two syncs, or 0.5 s with 100,000 files.
FOLD_EVERY = 100
_MAY_NEED_WIDER_TYPES = (BadFileRecord, ColumnsMismatch, TooManyRejects)


@known_arguments
class FileInput(
    Input,
    InfersSchema,
    SetsAside,
    HandsOverRows,
    ExplainsErrors,
    InfersColumns,
    WatchesSource,
    ReleasesData,
    ChecksReplays,
    SkipsPieces,
    RereadsData,
    ReadsFiles,
):
    r"""Reads the files of a folder and its subfolders as they grow.

    A replay returns exactly the same rows as long as files only grow, are renamed, rotated,
    compressed or restored within the folder, or are deleted after they were read. An edit stops
    the run, unless `on_change` or `scope` says to read the file again. See docs/file_input.md.

    The format "lines" has the columns `value` (the line without its terminator), `path` (relative
    to the folder) and `offset` (of the line's first byte). None of them is ever null. The other
    formats have typed columns, which are matched by name in each file and in folder names such as
    `day=2026-12-24`. The arguments from `schema` to `metadata` are only for them.

    The first run reads everything in the folder. If another job has processed those files, stop
    the writers and first run `windowed adopt PIPELINE INPUT --from end --apply`. To start within a
    file, use `--from NAME@BYTES`.

    Args:
        path: A local folder, an HDFS folder as Spark sees it (`hdfs://namenode:8020/in`), or a
            folder in a bucket: `s3://bucket/in`, `gs://…`, `abfss://…` or `az://…`.
        format: "lines" (default; also "text"), "csv", "json", "parquet", "orc" or "avro".
        pattern: A glob for file names or, if it has a slash, for paths within the folder. `**`
            spans folders. Case matters: "*.{csv,CSV}" matches both spellings. A file that was begun
            is followed under any name. Default: all files.
        max_bytes_per_window: Uncompressed bytes, exceeded only by a single longer record or
            a file that is read whole. Default: 64 MiB.
        max_files_per_window: The most files that a window reads. Default: 1000.
        quiet_s: Seconds without a write before an unterminated last line or a whole file is read,
            or `on_committed` removes a file. It does not apply in a bucket. Default: 2.
        last_line: "take" (default) reads such a line after `quiet_s`; "wait" never does.
        reader: "driver", "executors" (which must see the same folder), or "auto" (default), which
            chooses by the size of the window and the kind of session.
        clock: Returns the time as an aware datetime. Default: the system clock.
        storage: For HDFS, where the driver lists the folder: `webhdfs://namenode:9870`, or the
            result of `windowlog.access.hdfs.paths.name_nodes`. See docs/hdfs.md.
        encoding: The encoding of files without a byte order mark. Default: UTF-8.
        schema: The columns, as DDL, a StructType or a pyarrow.Schema. Default: inferred, kept in
            the log, and widened when later values need it.
        options: The format's options under Spark's names, such as {"dateFormat": "dd/MM/yyyy"}.
        evolve: What to do with a file that has other columns than the schema. "fail" stops, and
            is the default unless a copy's target takes new columns. "ignore_extra" leaves extra
            columns out, "allow_missing" fills missing ones with NULL, and "any" does both.
            "add_columns" and "widen" add extra columns and fill missing ones. "widen" also widens
            a schema that an earlier version of the kit inferred.
        on_bad_record: "fail" (default) stops at a record that does not fit the schema;
            "set_aside" passes it to the transform in a second frame, NAME_rejects.
        max_rejects: The most records that one window may set aside. The driver holds them in
            memory. Default: 100.
        metadata: Additional columns: a list of "path" and "offset", or a dict that renames them.
        on_committed: "keep" (default) or None, "delete" or "move:FOLDER": what happens to a file
            that was read to its end, once no replay can need it. A bucket supports only "keep".
        storage_options: For a bucket, the endpoint, credentials and other settings; see
            docs/cloud.md. Default: those in the cloud's usual variables and files.
        epoch_unit: The same as the option "epochUnit".
        time_zone: The same as the option "timeZone".
        truncate_nanos: The same as the option "truncateNanos".
        types: Without `schema`, the types of some columns, such as {"zip": "string"}. The others
            are inferred. "string" infers only the names of CSV and JSON columns.
        columns: The columns to read, in this order. Files may have others. Default: all.
        flatten: True turns the fields of nested objects into columns such as `item_price`.
        scope: What a window reads. "new" (default) is the bytes that were added. "all" is every
            file, whenever one was added, changed or removed. "changed" is the new and changed
            files. These two read files whole, in one window whatever its limits, for `overwrite`.
        by: With scope="changed", the columns that the sink overwrites by. Unchanged files are
            then read too if they have rows with the same values. Default: partition folders.
        on_change: With scope="new", what happens to a file that was edited after it was read.
            "fail" (default) stops. "reread" reads it again from its start, for `upsert`.

    Raises:
        BadArgument: An argument is invalid. The folder is not accessed until the run.

    Example:
        >>> from pathlib import Path
        >>> from windowed import Pipeline
        >>> from windowed.testing import ListSink
        >>> Path("in").mkdir()
        >>> _ = Path("in/a.log").write_text("hello\n")
        >>> sink = ListSink()
        >>> _ = Pipeline(
        ...     "logs",
        ...     inputs={"lines": FileInput("in", pattern="*.log")},
        ...     transform=lambda lines: lines,
        ...     sinks={"out": sink},
        ...     log="log",
        ... ).run(None, progress=False)
        >>> sink.rows
        [{'value': 'hello', 'path': 'a.log', 'offset': 0}]
    """

    remembers = True
    plans_afresh = True

    def __init__(
        self,
        path: str | os.PathLike[str],
        *,
        format: str = "lines",  # noqa: A002 (Spark's own word)
        pattern: str = ALL_FILES,
        max_bytes_per_window: int = 64 * 2**20,
        max_files_per_window: int = 1000,
        quiet_s: float = 2,
        last_line: str = "take",
        reader: str = "auto",
        clock: Callable[[], datetime] = utc_now,
        storage: HdfsPlace | str | None = None,
        encoding: str | None = None,
        schema: str | StructType | pyarrow.Schema | None = None,
        options: Mapping[str, Any] | None = None,
        evolve: str | None = None,
        on_bad_record: str = "fail",
        max_rejects: int = MAX_REJECTS,
        metadata: Sequence[str] | Mapping[str, str] | None = None,
        on_committed: str | None = "keep",
        storage_options: Mapping[str, object] | None = None,
        epoch_unit: str | None = None,
        time_zone: str | None = None,
        truncate_nanos: bool | None = None,
        types: Mapping[str, Any] | str | None = None,
        columns: Sequence[str] | None = None,
        flatten: bool = False,
        scope: str = "new",
        by: Sequence[str] | None = None,
        on_change: str = "fail",
    ) -> None:
        folder = filesystem_at(path, storage, storage_options)
        times = {"epoch_unit": epoch_unit, "time_zone": time_zone, "truncate_nanos": truncate_nanos}
        file_format, encoding = configured(find_format(format), options, evolve, encoding, **times)
        declared = declared_types(file_format, types, schema)
        self._settings = Settings(
            folder=folder,
            encoding=encoding,
            reader=checked_reader(folder, reader),
            clock=clock,
            **plan_fields(pattern, max_bytes_per_window, max_files_per_window, quiet_s, last_line),
            **change_fields(scope, by, on_change, on_committed),
            **column_fields(file_format, schema, declared, columns, flatten, metadata),
            **reject_fields(file_format, on_bad_record, max_rejects),
        )
        self._set_up(on_committed, declared, evolve)

    def _set_up(self, on_committed: str | None, types: Any, evolve: str | None) -> None:
        self._types = types
        self._evolve = evolve
        self.sets_aside = self._settings.sets_aside
        self.is_full = self._settings.scope == "all"
        if self._settings.by and not isinstance(self._settings.format, TypedFormat):
            allowed = "This format has fixed columns. Pass a format such as 'csv' or 'json'"
            raise BadArgument(argument="by", value=list(self._settings.by), allowed=allowed)
        self._reader = Reader(self._settings)
        self._remover = remover_for(on_committed, self._settings.folder)
        self._own_files: set[str] = set()
        self._context: InputContext | None = None
        self._clear_run_state()

    def _clear_run_state(self) -> None:
        take = self._settings.last_line == "take" or self._settings.format.read_whole
        self._tails = Tails(self._settings.quiet_s, take=take, clock=self._settings.clock)
        self._arrivals = Tails(self._settings.quiet_s, take=True, clock=self._settings.clock)
        self._index = Index()
        self._scope = Scope(self._index, self.is_full, self._settings.by)
        self._applied = 0
        self._reader.release()
        self._committed: int | None = None
        self._folded: int | None = None
        self._tree: Tree | None = None
        self._listed_s = self._list_again_s = 0.0
        self._planning: tuple[Bounds, Planner] | None = None
        self._last_match: tuple[int, Tree, Matches] | None = None
        self._decompressor = Decompressor()
        self._notices = Notices(self._name)
        self._warned_no_match = False
        self._planned: Plan | None = None
        self._format = self._settings.format
        self._schemas: Schemas | None = None
        self._zone: DefaultZone | None = None
        self._without_records: set[str] = set()
        self._cleanup: Cleanup | None = None
        self._left_out = LeftOutReport(self._name)
        self._withdrawn: set[str] | None = None
        self._watcher = Watcher(self._settings.folder.location, self._settings.pattern)

    @property
    def _name(self) -> str:
        return self._context.name if self._context is not None else "(not open)"

    @property
    def _spark(self) -> SparkSession | None:
        return self._context.spark if self._context is not None else None

    def identity(self) -> InputIdentity:
        """Return the format and the folder. The pattern is left out, so users can change it."""
        return InputIdentity(f"files/{self._settings.format.name}", self._settings.folder.location)

    def reads(self, path: str) -> bool:
        """Tell whether a file that the pipeline writes at this absolute path or URL would be read.

        Links can appear at any time, so each later listing checks that none leads to this path.
        """
        folder = self._settings.folder
        found = folder.reads(self._settings.pattern, path)
        if not found and os.path.isabs(path) and isinstance(folder, LocalFileSystem):
            self._own_files.add(path)
        return found

    def folders(self) -> tuple[str, ...]:
        """Return the folder as an absolute path or URL."""
        return (self._settings.folder.url(),)

    def open(self, context: InputContext) -> None:
        """Load the last saved file index and apply the plans that were logged after it."""
        self._clear_run_state()
        if self._settings.reader == "executors" and context.spark is None:
            allowed = "This pipeline runs without Spark. Pass reader='driver' or 'auto'"
            raise BadArgument(argument="reader", value=self._settings.reader, allowed=allowed)
        self._context = context
        self._lakes = LakeTables(self._settings.folder, context.name)
        self._edits = self._edits_for_run()
        self._reader.in_run = context.in_run
        self._notices, self._left_out = Notices(context.name), LeftOutReport(context.name)
        if self._remover is not None:
            tails = Tails(self._settings.quiet_s, take=True, clock=self._settings.clock)
            self._cleanup = Cleanup(self._remover, context, tails, self._lacks_records)
        self._schemas = self._schemas_for(context)
        file_format = self._settings.format
        if isinstance(file_format, TypedFormat) and "timeZone" not in file_format.options:
            self._zone = DefaultZone(context)
        newest = context.memory.newest()
        if newest is not None:
            self._applied = self._folded = newest[0]
            self._index = Index.decode(newest[1], context.name)
        for window_id, plan in context.plans_after(self._applied):
            self._index.apply(plan)
            self._applied = max(self._applied, window_id)
        self._scope.index = self._index
        location, known = self._settings.folder.location, len(self._index.entries)
        logger.info("Input %s: opened %s with %d file(s) in its index", self._name, location, known)
        if isinstance(self._settings.folder, LocalFileSystem) and is_mounted_bucket(location):
            text = (
                f"{location} is in a mounted bucket, whose files get other inode numbers with each"
                " mount and on each machine. Files may be read twice or mistaken for each other,"
                " and a replay may not find them. Pass the bucket's URL (s3://, gs:// or abfss://),"
                " or read with Spark's readStream and write with exactly_once."
            )
            self._notices.give(FileInDoubt, location, text)

    def _edits_for_run(self) -> Edits:
        settings = self._settings
        # For a checksum, the driver would have to download what only tasks need. Such a file cannot
        # be edited in place, and another one in its place is reported.
        is_left_to_tasks = self._has_tasks() and not isinstance(settings.folder, LocalFileSystem)
        is_cheap = settings.format.is_text or not is_left_to_tasks
        sums = settings.follows_changes or (isinstance(settings.format, TypedFormat) and is_cheap)
        return Edits(settings.format, settings.encoding, settings.clock, sums, settings.rereads)

    def _schemas_for(self, context: InputContext) -> Schemas | None:
        settings = self._settings
        if not isinstance(settings.format, TypedFormat):
            return None
        return Schemas(
            settings.schema,
            Sampler(
                context.name,
                settings.format,
                settings.encoding,
                self._locator,
                is_complete=lambda file: self._tails.take and self._is_quiet(file),
                declared=self._types,
                target=context.target,
            ),
            listed=lambda: (self._tree or self._walk()).files,
            plans_after=context.plans_after,
            check=lambda schema: check_metadata(settings.metadata, schema),
            evolve=self._evolve,
            is_full=self.is_full,
        )

    def _advising(self) -> AbstractContextManager[None]:
        return self._schemas.advising() if self._schemas else nullcontext()

    def _format_at(self, position: Json) -> Format:
        return self._schemas.format_at(position) if self._schemas else self._settings.format

    def bounds(self) -> Bounds:
        """List the files with their sizes, without reading any."""
        self._watcher.forget()
        if self._tree is None or time.monotonic() >= self._list_again_s:
            self._tree = self._walk()
            self._listed_s = time.monotonic()
        return Bounds(self._tree)

    def watch(self, wake: Callable[[], None]) -> bool:
        """Wake the run when a file arrives or grows in a local folder on Linux.

        The run is idle now. Where listings cost money, its next polls use the last one.
        """
        self._list_again_s = self._listed_s + self._settings.folder.idle_pause_s
        return self._tree is not None and self._watcher.watch(self._tree, wake)

    def _walk(self) -> Tree:
        folder, pattern = self._settings.folder, self._settings.pattern
        tree = folder.walk(pattern, self._name, self._report_listing)
        for path in sorted(self._own_files):
            if (link := link_to(folder.location, pattern, tree, path)) is not None:
                allowed = (
                    f"Through the link {link!r}, input {self._name!r} would read files that the"
                    f" pipeline writes, such as {path}. Remove the link, or exclude these files"
                    " with pattern="
                )
                raise BadArgument(argument="path", value=folder.location, allowed=allowed)
        return tree

    def _report_listing(self, files: int) -> None:
        text = f"the listing of {self._settings.folder.location} ({files:,} files so far)"
        logger.debug("Input %s: waiting for %s", self._name, text)
        # Later listings are expected to be slow, and an idle run would fill its log with them.
        if self._context is not None and self._tree is None:
            self._context.waiting([text])

    def _matcher(self, tree: Tree, notices: Notices) -> Matcher:
        tables, removes = isinstance(self._settings.format, TypedFormat), self._remover is not None
        where = self._index, tree, self._locator()
        return Matcher(*where, notices, self._is_quiet, self._edits, tables, removes)

    def _locator(self) -> Locator:
        return Locator(self._settings.folder, self._name, self._walk, self._decompressor)

    def _match(self, tree: Tree) -> Matches:
        previous = None
        if self._last_match is not None:
            applied, listed, previous = self._last_match
            if (applied, listed) == (self._applied, tree) and not previous.waiting:
                return previous  # an idle poll opens no file
        matcher = self._matcher(tree, self._notices)
        matches = matcher.match(previous, self._settings.pattern.fullmatch)
        self._last_match = self._applied, tree, matches
        return matches

    def _match_quietly(self, tree: Tree) -> Matches:
        """Match for a repair command. The warnings would say what a run does with a file."""
        matcher = self._matcher(tree, Notices(self._name, muted=True))
        return matcher.match(None, self._settings.pattern.fullmatch)

    def _is_quiet(self, file: OpenFile) -> bool:
        state = file.status.id, 0, file.status.size, file.status.mtime_ns
        self._arrivals.unready(*state)
        return self._arrivals.quiet(*state)

    def _planner(self, bounds: Bounds, *, list_again: bool = False) -> Planner:
        assert isinstance(bounds.detail, Tree), "bounds come from bounds()"
        if list_again:
            self._tree = self._walk()
            matches = self._match(self._tree)
        elif self._planning is None or self._planning[0] is not bounds:
            matches = self._match(bounds.detail)
        else:
            matches = self._planning[1].matches
        planner = Planner(
            *self._for_cutting(self._tails),
            splits_compressed=not self._has_tasks(),
            index=self._index,
            matches=matches,
        )
        self._planning = bounds, planner
        return planner

    def _cutter(self) -> Cutter:
        return Cutter(*self._for_cutting(self._arrivals))

    def _for_cutting(
        self, tails: Tails
    ) -> tuple[str, Format, Locator, Tails, str | None, Notices, Edits]:
        file_format, encoding = self._format, self._settings.encoding
        return self._name, file_format, self._locator(), tails, encoding, self._notices, self._edits

    def _has_tasks(self) -> bool:
        settings = self._settings
        return self._spark is not None and settings.reader != "driver" and settings.folder.in_tasks

    def lag_behind(self, after: Json, bounds: Bounds) -> Lag:
        """Return the unread bytes of the files as they were listed."""
        if self._settings.scope != "new":
            return Lag(bytes=self._scope.unread_bytes(self._tree or self._walk()))
        last = self._planning
        planner = last[1] if last is not None and last[0] is bounds else self._planner(bounds)
        return Lag(bytes=planner.unread_bytes())

    def waiting(self, bounds: Bounds) -> list[str]:
        """Return the files that have data to read once they are quiet."""
        if self._settings.scope != "new":
            return self._scope.waiting
        paths = [p for p in self._planner(bounds).waiting() if p not in self._without_records]
        return paths + (self._cleanup.waiting if self._cleanup else [])

    def preflight(self, findings: Findings, after: Json, bounds: Bounds) -> bool:
        """Check the folders that `on_committed` changes."""
        if self._remover is not None:
            for folder in filter(None, (*self.folders(), self._remover.target)):
                findings.need_folder(folder)
        return True

    def plan(self, after: Json, bounds: Bounds) -> Plan:
        """Plan the next byte ranges. See `connectors.files.errors` for what it can raise."""
        self._index.expect(after, self._name)
        self._format = self._format_at(after)
        self._withdrawn = set()  # replays are over
        with self._advising():
            if self._settings.scope == "new":
                plan = self._completed(after, self._plan_new(bounds))
            else:
                plan = self._plan_whole(after, bounds)
        if after is None and self._tree is not None and not self._tree.files:
            self._warn_no_match()
        self._planned = plan
        return plan

    def _plan_new(self, bounds: Bounds) -> Plan:
        limits = self._settings.max_bytes_per_window, self._settings.max_files_per_window
        planner = self._planner(bounds)
        if planner.matches.waiting:
            planner = self._planner(bounds, list_again=True)
        try:
            pieces = planner.plan(*limits)
        except (FileTruncated, FileRewritten, UnreadVanished):
            pieces = None
        if pieces is None:  # the file may have been rotated or edited since it was matched
            self._last_match = None
            pieces = self._planner(bounds, list_again=True).plan(*limits)
        if edited := [piece.path for piece in pieces if piece.replaces]:
            tell(f"Input {self._name}: changed, so read again whole: {named(edited)}", logger)
        new_files = sum(piece.start == 0 for piece in pieces)
        size = sum(piece.length for piece in pieces)
        return Plan(tuple(map(to_part, pieces)), self._index.end(new_files, size), bytes=size)

    def _plan_whole(self, after: Json, bounds: Bounds) -> Plan:
        if self._tree is None or self._scope.waiting:
            self._tree = self._walk()
        complete = partial(self._completed, after)
        plan = self._scope.plan(self._cutter(), self._tree, bounds, complete, self._rows_of)
        empty = Plan((), self._index.end(), bytes=0)
        # No schema is inferred from files that are still being written.
        plan = plan or (complete(empty) if self._index.files or not self._scope.waiting else empty)
        lacks_rows = self.is_full and not (self._scope.waiting or self.knows_columns(plan))
        # Without columns no window is logged, so no sink would refuse the empty source.
        if lacks_rows and self._context is not None and self._context.target().types:
            reason = "the files have no rows to replace the target with"
            raise NoSchema(input=self._name, reason=reason, remedy="put the files back")
        return plan

    def _rows_of(self, plan: Plan, pieces: Sequence[FileRange]) -> pyarrow.Table | None:
        if not self.knows_columns(plan):
            return None
        request = self._request(plan, pieces, is_new=True)[1]
        self._planned = plan
        with self._following_changes(plan):
            return Reader(self._settings).read(None, request, self._checker(pieces))

    def _completed(self, after: Json, plan: Plan) -> Plan:
        """Add the schema and the time zone to a new plan."""
        if pieces := ranges_of(plan.parts):
            self._lakes.warn(self._format.name, (piece.path for piece in pieces), self._notices)
            if self._index.entries and not self.is_full:
                warn_of_roll_ups((piece.path for piece in pieces if not piece.start), self._notices)
            files = len({piece.file for piece in pieces})
            logger.info("Input %s: planned %d bytes of %d file(s)", self._name, plan.bytes, files)
        if self._schemas is None:
            return plan
        end = with_zone(plan.end, logged_zone(after))
        plan = replace(plan, end=self._schemas.position(after, end, pieces))
        if self.knows_columns(plan):
            self._without_records = set()
            return self._noting_no_records(self._read_ahead(plan, pieces, self._schemas), pieces)
        self._without_records = {printable(piece.path) for piece in pieces}
        return plan

    def _read_ahead(self, plan: Plan, pieces: Sequence[FileRange], schemas: Schemas) -> Plan:
        """Find a new plan's faults before it is logged, and widen its schema if that helps."""
        plan, request = self._request(plan, pieces, is_new=True)
        untyped, checker = schemas.untyped(plan.end) if pieces else None, self._checker(pieces)
        may_change = untyped is not None or (bool(pieces) and request.follows)
        with suppress(*(_MAY_NEED_WIDER_TYPES if may_change else ())):
            self._reader.read_ahead(self._spark, replace(request, follows=False), checker)
            if not may_change or self._reader.all_fit(untyped or ()):
                return plan
        end = schemas.widened(plan.end, pieces, request.default_zone)
        plan, request = self._request(replace(plan, end=end), pieces, is_new=True)
        try:
            self._reader.read_ahead(self._spark, request, checker)
        except _MAY_NEED_WIDER_TYPES:
            # The remedies of these errors would have an error page consumed.
            schemas.check_related(plan.end, pieces)
            raise
        return plan

    def _noting_no_records(self, plan: Plan, pieces: Sequence[FileRange]) -> Plan:
        """Note the ranges before each file's first record, which `on_committed` must know."""
        if self._remover is None or not self._settings.format.is_text or not pieces:
            return plan
        request, checker = self._request(plan, pieces, is_new=True)[1], self._checker(pieces)
        parts, with_records = [], set()
        for piece in pieces:
            lines = None
            if piece.file not in with_records:
                lines = self._reader.only_left_out(request, checker, piece, piece.start)
            if lines is None:
                with_records.add(piece.file)
            parts.append(to_part(replace(piece, only_left_out=lines)))
        return replace(plan, parts=tuple(parts))

    def _lacks_records(self, piece: FileRange, position: Json) -> bool:
        if self._schemas is None or not self._settings.format.is_text:
            return False
        schema = self._schemas.format_at(position).schema
        guesses = self._schemas.guesses(position, schema)
        request = Request(self._name, [piece], schema, [], logged_zone(position), guesses)
        return bool(self._reader.only_left_out(request, self._checker(()), piece, 0))

    def _request(
        self, plan: Plan, pieces: Sequence[FileRange], *, is_new: bool
    ) -> tuple[Plan, Request]:
        """Return the plan with the time zone that it is read in, and what to read for it."""
        if self._schemas is None:
            return plan, Request(self._name, pieces, self._settings.schema, [], None)
        schema = self._schemas.of(plan, pieces)
        zone = self._zone.of(plan, schema, is_new=is_new) if self._zone else None
        guesses = self._schemas.guesses(plan.end, schema)
        is_fixed = bool(guesses.columns) and self._schemas.untyped(plan.end) is None
        follows = self._schemas.follows(plan.end)
        request = Request(self._name, pieces, schema, [], zone, guesses, is_fixed, follows)
        return replace(plan, end=with_zone(plan.end, zone)), request

    def knows_columns(self, plan: Plan) -> bool:
        """Return False while the schema is to be inferred and no file has a record."""
        if self._scope.waiting and not self._index.files:
            return False
        infers = self._schemas is not None and self._settings.schema is None
        return not infers or logged_schema(plan.end) is not None

    def guesses_type(self, plan: Plan, column: str) -> bool:
        """Tell whether the column's type was inferred from CSV or JSON."""
        return self._schemas is not None and self._schemas.guesses_type(plan.end, column)

    def schema_at(self, position: Json) -> str | None:
        """Return the schema that was inferred or extended, as DDL."""
        return logged_schema(position)

    def change_schema(self, to: str | None, after: Json, held: Json) -> Seek | None:
        """Return the same position with the schema `to`, or with that of the newest files."""
        self._index.expect(after, self._name)
        end = with_zone(self._index.end(), logged_zone(after))
        return self._schemas.change(to, end, held) if self._schemas else None

    def _warn_no_match(self) -> None:
        """Warn once in a run, because a mistyped pattern or prefix looks like an idle folder."""
        folder, glob = self._settings.folder, self._settings.glob
        if self._warned_no_match or (glob == ALL_FILES and not folder.has_objects):
            return
        self._warned_no_match = True
        argument = "" if words().has_flags else "pattern="
        text = f"no file in {folder.location} matches {argument}{glob!r} yet"
        wrong = "path or the pattern" if folder.has_objects else "pattern"
        warn(NothingMatches(f"Input {self._name}: {text}. If one should, correct the {wrong}."))

    def read(self, plan: Plan, skips: Sequence[Skip]) -> Frame:
        """Return the plan's rows. Raise SourceChanged if a file differs from the plan."""
        names = [skip.part for skip in skips if skip.input == self._name]
        _, request = self._request(plan, self._pieces(plan, skips), is_new=False)
        request = replace(request, skips=names)
        self._warn_of_folders(request)
        with self._following_changes(plan), self._advising():
            return self._reader.read(self._spark, request, self._checker(request.pieces))

    @contextmanager
    def _following_changes(self, plan: Plan) -> Iterator[bool]:
        """Yield whether `withdraw` will deal with a change of this plan, and say so in errors."""
        is_new = self._planned is not None and self._planned.parts == plan.parts
        try:
            yield is_new and self._settings.follows_changes
        except SourceChanged as error:
            if not (is_new and self._settings.follows_changes):
                raise
            raise FileChanged(input=self._name, path=error.values["path"]) from error

    def _warn_of_folders(self, request: Request) -> None:
        file_format = self._settings.format
        if not (isinstance(file_format, TypedFormat) and request.guesses.columns):
            return
        file_format = file_format.replace(schema=request.schema, guesses=request.guesses)
        for path in {os.path.dirname(piece.path): piece.path for piece in request.pieces}.values():
            for column, value in changed_folders(file_format, path):
                as_text = words().passing(Fix("", {f"types.{column}": "string"}))
                text = (
                    f"the inferred type of column {column} changes the value {value!r} of the"
                    f" folder of {printable(path)}. To keep such values, pass"
                    f" {as_text}. To accept this, name its present type there."
                )
                self._notices.give(FolderValueChanged, column, text)

    def read_aside(self, plan: Plan, skips: Sequence[Skip]) -> tuple[Frame, Frame]:
        """Return the plan's rows, and its bad records with path, line, offset, reason and text."""
        rows = self.read(plan, skips)
        rejects = self._reader.rejects
        return rows, rejects if self._spark is None else as_dataframe(self._spark, rejects)

    def take_rows(self, frame: Frame) -> pyarrow.Table | None:
        """Hand over and forget the rows that this DataFrame of the last read was made from."""
        return self._reader.take_rows(frame)

    def record_counts(self) -> RecordCounts:
        """Count the records that the driver or the executors have read for this window."""
        return RecordCounts(
            records=self._reader.record_count(),
            set_aside=len(self._reader.rejects),
            left_out=self._reader.left_out_count(),
        )

    def reads_differently(self, plan: Plan) -> str | None:
        """Tell if a plan of a typed format is older than the rules by which files are now read."""
        end: Any = plan.end
        if self._schemas is None or plan.empty or end.get("rules", 0) >= RULES:
            return None
        name = self._settings.format.name
        return f"an earlier version planned it, and the rules for reading {name} have changed"

    def may_lack_records(self, plan: Plan, skips: Sequence[Skip]) -> str | None:
        """Return None, because a range that is gone or has changed raises SourceChanged."""
        return None

    def explain(self, error: Exception) -> Exception | None:
        """Name the bad record, faulty file or failed request that stopped a task."""
        return self._reader.explain(error)

    def piece(self, plan: Plan, name: str) -> str | None:
        """Accept PATH@record:OFFSET, which skips the record at that offset if it is bad."""
        typed = isinstance(self._settings.format, TypedFormat)
        return "1 bad record" if typed and record_named(name, self._pieces(plan, ())) else None

    def verify(self, plan: Plan, skips: Sequence[Skip]) -> None:
        """Check every range again. SourceChanged names the part and the command that skips it."""
        if not self._settings.folder.has_objects:  # there, each read had the planned ETag
            pieces = self._pieces(plan, skips)
            with self._following_changes(plan) as follows:
                whole = follows and self._settings.scope != "new"
                repairs.verify(self._name, pieces, self._checker(pieces), whole=whole)
        self._reader.report_left_out(self._left_out)

    def _pieces(self, plan: Plan, skips: Sequence[Skip]) -> list[FileRange]:
        skipped = {skip.part for skip in skips if skip.input == self._name}
        pieces = [piece for piece in ranges_of(plan.parts) if piece.id not in skipped]
        if not (withdrawn := self._withdrawn_keys()):
            return pieces
        return [piece for piece in pieces if range_key(plan, piece) not in withdrawn]

    def _withdrawn_keys(self) -> set[str]:
        withdraws = self._schemas is not None or self._settings.follows_changes
        if self._withdrawn is None and withdraws and self._context is not None:
            self._withdrawn = withdrawn_ranges(each for _, each in self._context.plans_after(0))
        return self._withdrawn or set()

    def _checker(self, pieces: Sequence[FileRange]) -> Checker:
        window_in_flight = (self._committed or 0) + 1
        correctable = pieces if isinstance(self._settings.format, TypedFormat) else ()
        return Checker(self._name, str(window_in_flight), self._locator(), correctable)

    def committed(self, windows: Sequence[tuple[int, Plan]]) -> None:
        """Apply the plans to the index, unless `open` did, and save it every FOLD_EVERY windows."""
        self._reader.release()
        for window_id, plan in windows:
            if window_id > self._applied:
                self._index.apply(plan)
                self._applied = window_id
            self._committed = max(window_id, self._committed or 0)
        if self._committed is not None and self._committed - (self._folded or 0) >= FOLD_EVERY:
            self._fold()

    def release_windows(self, window_id: int) -> None:
        """Delete or move the files that these windows finished, as `on_committed` says."""
        if self._cleanup is not None:
            self._cleanup.release(window_id, self._applied, self._index, self._locator())

    def _fold(self) -> None:
        """Save the index, unless it includes plans that are not committed yet."""
        if (
            self._context is None
            or self._committed != self._applied
            or self._committed == self._folded
        ):
            return
        if self._index.gap is None:
            if self._tree is not None:
                if self._settings.scope == "new":  # a scope must see what was removed or renamed
                    self._index.tidy(self._tree)
                    self._edits.catch_up(self._index, self._locator())
                for known in (self._tails, self._arrivals, self._edits):
                    known.keep(self._tree.ids())
            self._context.memory.save(self._applied, self._index.encode())
            self._index.moved.clear()
            self._folded = self._applied
            logger.debug("Input %s: saved the file index at window %d", self._name, self._folded)

    def folded(self) -> int | None:
        """The window of the newest saved index, or an older one whose files are still to remove."""
        if self._cleanup is not None and self._folded is not None:
            return min(self._folded, self._cleanup.finished_window())
        return self._folded

    def seek(self, to: str, after: Json) -> Seek:
        """Resolve "beginning", "end", or for one file PATH@OFFSET, PATH@beginning or PATH@end.

        This reads the affected files to count their records.
        """
        listed, settings = self._walk(), self._settings
        matches = self._match_quietly(listed)
        # A reset can also name a file that counts as a copy.
        tree = replace(listed, files=listed.files | dict(matches.tree.files.items()))
        seek = Seeker(
            self._format_at(after),
            self._index,
            tree,
            self._locator(),
            matches.questions,
            settings.encoding,
            self._edits,
        ).seek(to)
        if self._schemas is None:
            return seek
        if to != "beginning":
            seek = replace(seek, end=with_zone(seek.end, logged_zone(after)))
        return self._schemas.after_reset(seek, after, infer=to == "beginning")

    def reread(self, plan: Plan, name: str, after: Json) -> Seek | None:
        """Take the file at path `name` out of a plan of a typed format, to read it again."""
        if self._schemas is None:
            return None
        self._index.expect(after, self._name)
        if self._settings.scope != "new":  # the other files alone would replace too much
            return self._after_reset(repairs.withdrawal(self._index, plan, None), after)
        where = self._index, self._walk(), self._locator()
        seeker = Seeker(self._format_at(after), *where, [], self._settings.encoding, self._edits)
        return self._after_reset(seeker.reread(plan, name), after)

    def withdraw(self, plan: Plan, after: Json) -> Seek | None:
        """Take the files that have changed out of a plan, if changed files are read again."""
        if plan.empty or not self._settings.follows_changes or self.is_withdrawn(plan):
            return None
        self._index.expect(after, self._name)
        pieces, whole = self._pieces(plan, ()), self._settings.scope != "new"
        changed = repairs.changed(self._name, pieces, self._checker(()), whole=whole)
        if not whole:  # a deleted file has no new content, so the user must decide about it
            changed = [piece for piece in changed if self._locator().status(piece.path)]
        if not (changed or (self.is_full and self._scope.differs(self._cutter(), self._walk()))):
            return None
        seek = repairs.withdrawal(self._index, plan, None if whole else changed)
        return self._after_reset(seek, after)

    def is_withdrawn(self, plan: Plan) -> bool:
        """Tell whether nothing is left of a logged plan."""
        return not plan.empty and self._withdrawn_keys().issuperset(part_keys(plan))

    def cannot_repeat(self) -> str | None:
        """Tell whether `on_committed` has taken files out of the folder."""
        if self._remover is None:
            return None
        return (
            f"it {'moves away' if self._remover.target else 'deletes'} the files that it has read"
        )

    def _after_reset(self, seek: Seek, after: Json) -> Seek:
        if self._schemas is None:
            return seek
        seek = replace(seek, end=with_zone(seek.end, logged_zone(after)))
        return self._schemas.after_reset(seek, after, infer=False)

    def recognised(self) -> tuple[int, int]:
        """Return how many indexed files are present, themselves or as copies, and their total."""
        gone = self._index.gone(self._match_quietly(self._walk()).tree)
        return len(self._index.entries) - len(gone), len(self._index.entries)

    def close(self) -> None:
        """Save the index and release connections. The input may be opened again."""
        try:
            self._fold()
        finally:
            self._watcher.close()
            self._context = None
            self._clear_run_state()
            self._settings.folder.close()
