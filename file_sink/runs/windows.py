"""What an open FileSink does in the run of a pipeline, of a stream, or of a redo."""

from __future__ import annotations

import logging
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from dataclasses import replace
from typing import TYPE_CHECKING, Any, TypeVar
from uuid import uuid4

from file_sink import layout
from file_sink.copies.clearing import delete_empty_partitions, delete_files, own_files
from file_sink.errors import (
    FolderNotReplaced,
    FolderTaken,
    FolderUnsuitable,
    FrameUnsuitable,
    ManifestDamaged,
    ReadersMayDiffer,
    RollUpRefused,
    RowsLost,
)
from file_sink.filesystems.buckets import BucketTree
from file_sink.filesystems.tree import ExchangingTree, walk
from file_sink.layout import Places
from file_sink.manifests import Manifest, Manifests, Overwrite, RunCommit, Staged
from file_sink.ownership.owners import Owners
from file_sink.publishing.appending import Publishing
from file_sink.publishing.columns import Conforming, FolderColumns, find_columns
from file_sink.publishing.committing import Committing, Proposed
from file_sink.publishing.existing_files import (
    check_logs,
    foreign_rows,
    is_read,
    joined_files,
    lacks_published,
    refuse_file,
    refuse_mixed,
    refuse_published,
    warn_of_hidden_files,
)
from file_sink.publishing.overwriting import (
    SUCCESS,
    Exchanging,
    Overwriting,
    contents_of,
    mark_success,
    other_spellings,
    replaced_folders,
)
from file_sink.rollups import joiners
from file_sink.rollups.rolling import Rolling
from file_sink.settings import (
    ANY,
    COUNTED,
    FAIL,
    OVERWRITE_MODE,
    WARN,
    row_counter,
    schema_findings,
    schema_fixes,
)
from file_sink.writing.staging import Staging
from windowed_base.contracts import SinkContext
from windowed_base.contracts.targets import Target
from windowed_base.messages.caller import words
from windowed_base.messages.errors import (
    CommitUnknown,
    Fenced,
    NotHeld,
    PreviousFailure,
    RecordTorn,
    tell,
    warn,
)
from windowed_base.messages.words import Fix
from windowed_base.model.findings import Findings
from windowed_base.model.wiring import Held, SinkIdentity, StoredRows, TargetColumns, TargetState
from windowed_base.rows.conversion import lacks_type, normalized
from windowed_base.rows.declared import tell_of_decimals_as_text, without_declarations
from windowed_base.spark.sessions import session_setting

if TYPE_CHECKING:
    import pyarrow

    from file_sink.filesystems.tree import Tree
    from file_sink.runs.own_reads import OwnReads
    from file_sink.settings import Settings
    from windowed_base.contracts import Frame
    from windowed_base.model.values import Json
    from windowed_base.model.window import Window

logger = logging.getLogger(__name__)


# I3: the ledger moves only from n-1 to n, with the same log and digest, in the record that names
# the rows. I7: nothing more is done after a commit with an unknown outcome. I8: manifests below the
# low-water mark are ignored (manifests.py).

_Answer = TypeVar("_Answer")

_NO_ROLL_UP = (
    "To get fewer files without a roll-up, set target_file_bytes= or make windows larger (a"
    " longer trigger, or higher limits on the input)."
)


class SinkRun:
    """The state and work of a FileSink between `open` and `close`."""

    def __init__(
        self,
        tree: Tree,
        places: Places,
        settings: Settings,
        identity: SinkIdentity,
        context: SinkContext,
        reads: OwnReads,
    ) -> None:
        self._tree = tree
        self._places = places
        self._settings = settings
        self._identity = identity
        self._context = context
        self._reads = reads
        self.starts_over = context.starts_over
        self._check_path()
        if context.spark is not None and not settings.spark_writer:
            self._refuse_dynamic(context.spark)  # Before a ledger records the mode.
        self._manifests = Manifests(tree.records(places.staging), self._fenced)
        self._staging = Staging(tree, places, settings, context.sink, context.run_id)
        self._publishing = Publishing(tree, places, settings.layout, context, self._is_past)
        kind = Exchanging if isinstance(tree, ExchangingTree) else Overwriting
        self._overwriting = kind(tree, places, settings, self._publishing, self._is_past)
        self._has_overwritten = settings.overwrites
        # How this run overwrites, from its first overwrite on.
        self._overwrite: Overwrite | None = None
        # None where a folder cannot be exchanged with another one.
        self._rolling: Rolling | None = None
        if isinstance(tree, ExchangingTree):
            self._rolling = Rolling(tree, places, settings, context, self._is_past)
        self._committing = Committing(
            context.sink,
            self._manifests,
            lambda: self._read(self._manifests.moves),
            self._publish,
            self._staging,
            self._rolling,
            self._refresh_cache,
        )
        self.owners = Owners(tree, places, settings, context)
        self._conforming = Conforming(settings, context.sink, places.path, is_copy=context.is_copy)
        # The folder's columns, from this run's first window on.
        self._columns: FolderColumns | None = None
        self._seen_columns: Json = None
        self._staged: tuple[int, Staged, FolderColumns] | None = None
        self._prepared: pyarrow.Schema | None = None
        self._is_folder_checked = False
        self._has_sought_newest_files = False
        self._failure: str | None = None
        self.row_count: int | None = None

    def held(self) -> Held | None:
        """Return the ledger entry. Raises FolderTaken if the folder is another pipeline's."""
        newest = self._newest()
        return None if newest is None else newest.ledgers.get(self._context.sink)

    def target(self) -> TargetState:
        """Implement `Sink.target`."""
        newest, context = self._newest(), self._context
        exists = self._tree.kind(self._places.path) == "folder"
        # A bucket has no empty folders.
        exists |= newest is not None and isinstance(self._tree, BucketTree)
        is_new = exists and newest is None and context.batch_run is None
        is_new &= not self._settings.overwrites  # An overwrite cannot duplicate rows.
        rows = foreign_rows(self._tree, self._places, self._settings) if is_new else None
        if exists and newest is not None and not self._has_sought_newest_files:
            self._has_sought_newest_files = True
            self._tell_of_missing_files(newest)
        return replace(self._other_sinks(newest), exists=exists, rows=rows)

    def _tell_of_missing_files(self, newest: Manifest) -> None:
        """Users may delete published files, so their absence must not stop a pipeline."""
        places = self._places
        files = newest.staged.files
        is_pipeline = bool(self._context.inputs) and not self.starts_over
        if not (files and is_pipeline) or self._settings.replaces_all:
            return
        if self._manifests.mark() < newest.number:
            return  # The files have yet to be published.
        is_missing = lacks_published(
            self._tree, places, self._settings.layout, newest.window_id, files[0].name
        )
        if is_missing and self._newest() == newest:
            start_over = "--start-over" if words().has_flags else "start_over()"
            text = (
                f"Sink {self._context.sink}: {places.path} lacks the files of window"
                f" {newest.window_id}, the last that was written there. They are not written again."
                " If the folder was deleted or restored by mistake, put its newest version back, or"
                f" load everything again with {start_over}."
            )
            tell(text, logger, logging.WARNING)

    def _other_sinks(self, newest: Manifest | None) -> TargetState:
        ledgers, context = {} if newest is None else newest.ledgers, self._context
        others = {
            name: held.window_id
            for name, held in sorted(ledgers.items())
            if name != context.sink and held.log_id == context.log_id
        }
        return TargetState(True, tuple(others), tuple(others.values()))

    def target_columns(self) -> TargetColumns:
        """Implement `Sink.target_columns`."""
        import pyarrow

        settings = self._settings
        newest = None
        found = FolderColumns()
        if not self.starts_over:
            newest = self._newest()
            found = self._find_columns({} if newest is None else newest.columns, pyarrow.schema([]))
        schema = found.schema or (None if settings.replaces_all else found.foreign)
        types = {f.name: normalized(f.type) for f in schema or () if not lacks_type(f.type)}
        by_copy = self._context.is_copy and (newest is None or newest.by_copy)
        adds = by_copy if settings.evolve == WARN else settings.evolve != FAIL
        is_free = settings.replaces_all or settings.format in ("csv", "json")
        published = None if self.starts_over else self._published_schema(found)
        filled = ((*published.names, *settings.partition_by),) if published else ()
        keeps_types = self._keeps_types(found)
        return TargetColumns(
            types,
            follows=adds and is_free,
            adds=adds,
            filled=filled,
            is_typed=keeps_types and settings.evolve != ANY,
            merges_types=keeps_types and settings.evolve == ANY,
        )

    def _keeps_types(self, found: FolderColumns) -> bool:
        """Partition folders do not show their type, and another one could respell their names."""
        settings = self._settings
        is_new = settings.replaces_all or not (found.schema or found.foreign)
        knows_folders = is_new or found.typed_partitions or not settings.partition_by
        return settings.format in COUNTED and knows_folders

    def _published_schema(self, found: FolderColumns) -> pyarrow.Schema | None:
        """Return the columns of the files that are there, whoever has written them."""
        return found.schema or found.foreign

    def survey(self) -> Target:
        """Describe the folder or file for the guard."""
        newest = None
        with suppress(ManifestDamaged):  # A start-over needs no ledger, and a run has stopped.
            newest = self._newest()
        return self.owners.survey(newest)

    def clearing(self) -> Proposed:
        """Implement `Sink.clearing`, for a caller that does not keep the rows."""
        newest, lines = None, []
        try:
            newest = self._newest()
        except ManifestDamaged:
            lines.append(f"delete the damaged ledger in {self._places.staging_root}")
        lines += self._deletions(newest)
        return lines, self._clear if lines or newest else None

    def _deletions(self, newest: Manifest | None) -> list[str]:
        path = self._places.path
        names = set(own_files(self._tree, path, self._settings, self._context.sink)) - {SUCCESS}
        count = "1 data file" if len(names) == 1 else f"{len(names):,} data files"
        lines = [f"delete {count} in the folder {path}"] if names else []
        if self._settings.replaces_all and (others := self.owners.foreign_files()):
            lines.append(f"replace {len(others):,} file(s) of other programs, such as {others[0]}")
        return lines

    def _clear(self) -> None:
        """Drop all unpublished work first, or a later start would still carry it out."""
        self.abandon()
        places, newest = self._places, None
        try:
            newest = self._newest()
        except ManifestDamaged:
            self._tree.remove(places.staging)
            self._manifests.close()  # It is opened again, without what it has cached.
        if newest is not None:
            moved = replace(newest.follower(newest.sink), columns={}, by_copy=self._context.is_copy)
            moved = replace(moved, claims=[])
            self._manifests.published(self._manifests.move(newest, moved).number)
        if self._has_overwritten:
            self._overwriting.sweep()  # It returns other programs' files to their place.
        redos = replace(places, is_redo=True).staging
        for folder in (places.staged(), places.spark(), places.rolled(), redos):
            self._tree.remove(folder)
        self._delete_published(newest)
        self._refresh_cache()
        self._columns = self._prepared = None

    def _delete_published(self, newest: Manifest | None) -> None:
        tree, path = self._tree, self._places.path
        delete_files(tree, path, own_files(tree, path, self._settings, self._context.sink))
        delete_empty_partitions(tree, path, self._settings)

    def adopt(self, before: Held | None, after: Held) -> None:
        """Compare the ledger with `before`, then create a manifest without rows."""
        self._usable()
        newest = self._newest()
        held = None if newest is None else newest.ledgers.get(self._context.sink)
        if before != held:
            raise self._fenced(f"{self._at(held)}, not {_position(before, self._context.sink)}")
        if newest is not None and newest.run is not None:
            self.committed(newest.held.window_id)  # See OverwritingRun.
        self._check_adoption(newest, held, after)
        self._columns = None
        self._move_by_adoption(newest, after)

    def _move_by_adoption(self, newest: Manifest | None, after: Held) -> None:
        same = newest is not None and newest.held.identity.mode == after.identity.mode
        self._move(newest, after, Staged(), newest.columns if newest and same else {})

    def _check_adoption(self, newest: Manifest | None, held: Held | None, after: Held) -> None:
        layout, sink = self._settings.layout, self._context.sink
        if held is None or held.identity != after.identity:
            refuse_mixed(self._tree, self._places, self._settings, sink)
        # A stream adopts each batch that it does not write, and must not list the folder each time.
        goes_on = held and held.run_id == after.run_id and held.window_id < after.window_id
        if self._settings.overwrites or (goes_on and self._is_folder_checked):
            return
        try:
            refuse_published(self._tree, self._places, layout, sink, after.window_id)
        except FolderTaken as refused:
            if self._newest() != newest:
                evidence = "it changed the sink's ledger while this driver was checking the folder"
                raise self._fenced(evidence) from refused
            raise
        self._is_folder_checked = True

    def prepare(self, schema: pyarrow.Schema) -> None:
        """Check the schema, create the folders, and check that renames between them are atomic."""
        self._usable()
        if schema == self._prepared:
            return
        self._check_schema(schema)
        for folder in (self._places.path, self._places.staging, self._places.staged()):
            self._tree.make(folder)
        if not self._tree.one_system(self._places.path, self._places.staged()):
            raise FolderUnsuitable(
                sink=self._context.sink,
                path=self._places.path,
                reason=f"{self._places.staging_root} is on another file system or mount, so"
                " files cannot be renamed from there",
                remedy="Use a folder below the mount point, not the mount point itself. In a"
                " container, mount the parent folder.",
            )
        # A batch job's own entry is prepared too, but only its run reports.
        if self._prepared is None and self._context.batch_run != "":
            check_logs(self._tree, self._places, self._settings, self._context.sink)
            warn_of_hidden_files(self._tree, self._places, self._settings, self._context.sink)
        if self._settings.rollup is not None and self._rolling is not None:
            held = self.held()
            self._rolling.probe(held.window_id if held is not None else 0)
        self._prepared = schema

    def check_format(self, schema: pyarrow.Schema) -> None:
        """Raise FrameUnsuitable if the format or layout cannot hold these columns."""
        findings = schema_findings(self._settings, schema)
        if findings:
            raise FrameUnsuitable(
                sink=self._context.sink, path=self._places.path, findings="; ".join(findings)
            ).fixed_by(*schema_fixes(self._settings, schema))

    def _check_schema(self, schema: pyarrow.Schema) -> None:
        self.check_format(schema)
        self._check_path()
        if not self._settings.single_file:
            refuse_mixed(self._tree, self._places, self._settings, self._context.sink)

    def _check_path(self) -> None:
        refuse_file(self._tree, self._places, self._context.sink)

    def preflight(self, findings: Findings, window: Window, rows: pyarrow.Table | None) -> None:
        """Implement `Sink.preflight`."""
        about, sink = (self._tree, self._places), self._context.sink
        if self.held() is None and self._context.inputs and not self._settings.overwrites:
            with findings.trying():
                refuse_published(*about, self._settings.layout, sink, window.id - 1)
        findings.add("unchecked", "The format's writer and the renames need a write to try.")
        check_logs(*about, self._settings, sink)
        if rows is not None:
            self._check_schema(rows.schema)
            warn_of_hidden_files(*about, self._settings, sink)
            self._try_rows(rows)

    def _try_rows(self, rows: pyarrow.Table) -> None:
        columns = self._columns_to_keep(rows.schema)
        with self._conforming.converted(rows, rows.schema, columns.schema):
            pass

    def widest_window_bytes(self) -> int | None:
        """Return the most input for one window, or None for any size."""
        return self._staging.widest_window_bytes()

    def stage(self, window: Window, frame: Frame) -> None:
        """Write the window's files, replacing anything staged earlier."""
        self._usable()
        self.abandon()
        try:
            self._staged = window.id, *self._write(window, frame)
        except Exception as error:
            # A driver that holds this window by now may have swept our files.
            held = None
            with suppress(Exception):
                held = self.held()
            is_held = held and held.window_id >= window.id and held.digest != window.previous
            if held and is_held and not self._context.redo:
                raise self._fenced(f"it holds {self._named(held.window_id)} already") from error
            raise

    def _write(self, window: Window, frame: Frame) -> tuple[Staged, FolderColumns]:
        """Return the staged files, and the folder's columns once these are published."""
        import pyarrow

        schema = self._prepared
        declared = frame.schema if isinstance(frame, pyarrow.Table) and len(frame) else None
        if isinstance(frame, pyarrow.Table):
            # Parquet would store a source's key, and a later copy of the files would enforce it.
            schema = without_declarations(frame.schema)
            frame = pyarrow.table(frame.columns, schema=schema) if schema else frame
        assert schema is not None, "prepare() comes first"
        before = self._columns_to_keep(schema)
        with self._conforming.converted(frame, schema, before.schema) as (rows, after):
            staged = self._staging.stage(rows, window, before.options)
        if declared is not None and self._settings.format not in ("csv", "text"):
            known = [] if before.schema is None else before.schema.names
            tell_of_decimals_as_text(self._places.path, declared, known)
        if self._settings.overwrites:
            try:
                staged = self._as_overwrite(window, staged)
                self.owners.judge(self._newest(), staged)
            except BaseException:
                self._staging.drop(staged)
                raise
        is_typed = self._context.is_copy and self._keeps_types(before)
        typed_partitions = is_typed and bool(self._settings.partition_by)
        columns = FolderColumns(after, before.options, typed_partitions=typed_partitions)
        return staged, columns if staged.rows else before

    def _refuse_dynamic(self, spark: Any) -> None:
        """Do not delete partitions that Spark's own overwrite would keep in this session."""
        by = list(self._settings.partition_by) if self._settings.replaces_all else []
        if by and session_setting(spark, OVERWRITE_MODE).lower() == "dynamic":
            raise self._not_replaced(
                f"overwrite() replaces all partitions, but {OVERWRITE_MODE} is dynamic",
                f"To replace only the frame's partitions, pass mode=overwrite(by={by}). To replace"
                " all, change that setting to static.",
            )

    def _columns_to_keep(self, schema: pyarrow.Schema) -> FolderColumns:
        """Return what a frame must fit. An overwrite of all rows brings its own columns."""
        is_free = self._settings.replaces_all and self._settings.evolve != FAIL
        if self._columns is None:
            self._columns = self._find_columns(self._recorded_columns(), schema)
            if not self._settings.replaces_all:
                self._conforming.compare(schema, self._columns.foreign)
        return FolderColumns(None, self._columns.options) if is_free else self._columns

    def _find_columns(self, recorded: Json, schema: pyarrow.Schema) -> FolderColumns:
        return find_columns(self._tree, self._places.path, self._settings, recorded, schema)

    def _as_overwrite(self, window: Window, staged: Staged) -> Staged:
        """Say what the files replace, and how."""
        if not staged.rows and not self._empties_folder(window):
            self._staging.drop(staged)
            return Staged()
        if self._overwrite is None:
            self._warn_of_kept_files(staged)
            self._warn_of_spellings(staged)
            is_atomic = isinstance(self._tree, ExchangingTree) and not self._cannot_exchange(
                self._places.path if self._settings.replaces_all else self._places.window(0),
                window.id,
            )
            depth = len(self._settings.mode.by)
            self._overwrite = Overwrite(depth, is_atomic, self._leaves_success())
        if self._overwrite.is_atomic and self._settings.replaces_all:
            staged = staged if staged.folder else self._staging.as_replacement(staged, window.id)
            # Without data files, only the marker shows whether the exchange has been made.
            if self._overwrite.leaves_success or not staged.files:
                mark_success(self._tree, self._places.staged(staged.folder))
        return replace(staged, overwrite=self._overwrite)

    def _leaves_success(self) -> bool:
        return self._settings.marks_success

    def _refuse_outdated(self, staged: Staged) -> None:
        """A frame does not show whether it came from the folder, as after `toPandas()`."""
        ours = replaced_folders(staged.files, len(self._settings.mode.by))
        if shared := self._reads.outdated.intersection(ours):
            self._reads.outdated.clear()
            raise self._not_replaced(
                f"an earlier overwrite of {min(shared) or 'it'} was unfinished when this run began,"
                " so a frame that was read from there would lack or repeat rows",
                "That overwrite is finished now. Run the job again, including its reads.",
            )

    def _empties_folder(self, window: Window) -> bool:
        """Decide on an overwrite without rows, by the rule of JdbcSink."""
        mode = self._settings.mode
        had_no_input = window.inputs and not any(plan.parts for plan in window.plans.values())
        if had_no_input or (mode.by and self._context.batch_run is None):
            return False
        if not mode.allow_empty:
            target = "file" if self._settings.single_file else "folder"
            fix = Fix(
                "write nothing" if mode.by else f"empty the {target}", {}, {"allow_empty": True}
            )
            remedy = f"Check the source. To {fix.why} in this case, pass {words().passing(fix)}."
            reason = f"the {'source' if self._context.is_copy else 'frame'} has no rows"
            raise self._not_replaced(reason, remedy).fixed_by(fix)
        return not mode.by

    def _warn_of_kept_files(self, staged: Staged) -> None:
        for below in replaced_folders(staged.files, len(self._settings.mode.by)):
            folder = layout.join_path(self._places.path, below)
            kept = contents_of(self._tree, folder, self._settings).other_files
            if names := [name for name in kept if all(map(is_read, name.split("/")))]:
                more = f" and {len(names) - 1:,} more" if names[1:] else ""
                is_spared = self._settings.spares_other_files
                deleted = "its own and Spark's files" if is_spared else "the folder's data files"
                text = (
                    f"Sink {self._context.sink}: the overwrite keeps {folder}/{names[0]}{more},"
                    f" because it deletes only {deleted}. Readers may take such files"
                    " for rows, or fail. Move them away, or begin their names with '_'."
                )
                if is_spared and words().has_flags:
                    flags = f"--take-over {self._places.path.rpartition('/')[2]} --apply"
                    text += f" To delete those in {self._settings.format} format, pass {flags}."
                warn(ReadersMayDiffer(text))
                return

    def _warn_of_spellings(self, staged: Staged) -> None:
        path, ours = self._places.path, replaced_folders(staged.files, len(self._settings.mode.by))
        if pair := next(other_spellings(self._tree, path, ours), None):
            text = (
                f"Sink {self._context.sink}: the overwrite keeps {path}/{pair[0]}, which readers"
                f" can take for the same partition as the new {pair[1]}. If it is, delete the"
                " outdated files there, or their rows are read too."
            )
            warn(ReadersMayDiffer(text))

    def _recorded_columns(self) -> Json:
        newest = self._newest()
        self._seen_columns = {} if newest is None else newest.columns
        return self._seen_columns

    def _check_staged(self, window: Window, newest: Manifest | None) -> None:
        """Call it after reading `newest`: whoever sweeps later also takes our manifest number."""
        assert self._staged is not None, "stage() comes first"
        _, staged, columns = self._staged
        if not self._staging.is_there(staged):
            raise self._not_held(window, "its staged files were deleted by another process")
        is_shared = newest is not None and (newest.redo or self._context.redo)
        if newest and is_shared and newest.columns not in (self._seen_columns, columns.to_json()):
            self._columns = None
            raise self._not_held(window, "another process has changed the folder's columns")

    def redo_number(self) -> int:
        """Implement `Sink.redo_number`."""
        newest = self._newest()
        return 0 if newest is None else newest.redo

    def hold(self, window: Window, *, redo: bool = False) -> None:
        """Create the next manifest if log, previous window, digest and identity all match."""
        self._usable()
        assert self._staged is not None, "stage() comes first"
        window_id, staged, columns = self._staged
        assert window_id == window.id, "one window in flight"
        newest = self._newest()
        held = None if newest is None else newest.ledgers.get(self._context.sink)
        before = window.id if redo else window.previous_id
        expected = (window.log_id, before, window.previous, self._identity)
        if held is None or (held.log_id, held.window_id, held.digest, held.identity) != expected:
            raise self._fenced(f"{self._at(held)}, not {self._named(before)}")
        self._check_staged(window, newest)
        after = Held(
            window.log_id,
            window.id,
            window.digest,
            self._context.run_id,
            self._identity,
            window.positions,
            len(window.skips),
        )
        try:
            self._move(newest, after, staged, columns.to_json(), replaces=redo)
        except (Fenced, FolderNotReplaced, NotHeld, RowsLost):
            raise
        except Exception as error:  # noqa: BLE001 (_resolve decides the outcome)
            self._resolve(window, before, error)
        except BaseException:
            # Interrupted. Only a new start can find out whether the manifest exists (I7).
            self._failure, self._staged = f"window {window.id}: the commit was interrupted", None
            raise
        self._staged, self._columns, self.row_count = None, columns, staged.rows
        self._seen_columns = columns.to_json()
        self.owners.window_held()

    def abandon(self) -> None:
        """Remove what was staged, if anything was."""
        if self._staged is not None:
            self._staging.drop(self._staged[1])
            self._staged = None

    def idle(self) -> None:
        """Do nothing, since `committed` has published everything."""

    def committed(self, window_id: int) -> None:
        """Publish every move up to this window, in order; then join files, if it is time."""
        self._usable()
        self._committing.committed(window_id)
        if self._has_overwritten:
            self._overwriting.sweep()

    def _append(self, manifest: Manifest) -> None:
        self._publishing.publish(manifest)

    def _refresh_cache(self) -> None:
        self._reads.refresh(self._context.spark)

    def _publish(self, manifest: Manifest) -> None:
        if manifest.staged.overwrite is None:
            self._append(manifest)
        else:
            self._has_overwritten = True
            if manifest.run is not None and manifest.writer.run_id != self._context.run_id:
                # A redo may start from the rows before its run or after it, but not from both.
                is_own = manifest.run.key == self._context.batch_run
                self._reads.outdated.update(self._overwriting.unfinished(manifest, if_begun=is_own))
            self._overwriting.replace(manifest)
        if manifest.staged != Staged():
            self._refresh_cache()
        if (run := manifest.run) is not None:
            storage = self._tree.records(replace(self._places, batch_run=run.key).staging)
            # If it is fenced, another driver has done the same.
            with closing(Manifests(storage, self._fenced)) as own, suppress(Fenced):
                newest = self._read(own.newest)
                if newest is not None and newest.number < run.number:
                    own.move(newest, manifest_of_run(manifest, run))

    def propose_roll_up(self) -> Proposed:
        """Implement `FileSink.roll_up`."""
        self._usable()
        reason = joiners.cannot_join(self._settings)
        if self._rolling is None:
            reason = "its file system cannot exchange two folders atomically"
        if reason is not None:
            raise RollUpRefused(
                sink=self._context.sink, path=self._places.path, reason=reason, remedy=_NO_ROLL_UP
            )
        return self._committing.propose()

    def close(self) -> None:
        """Delete what is staged but not held, and stop any roll-up."""
        self.abandon()
        if self._rolling is not None:
            self._rolling.close()
        self._manifests.close()

    def _newest(self) -> Manifest | None:
        newest = self._read(self._manifests.newest)
        if newest is not None and newest.pipeline != self._context.pipeline:
            raise self._taken(
                f"it is the folder of sink {newest.sink} of pipeline {newest.pipeline!r}",
                f"Give each {words().pipeline} folders of its own.",
            )
        return newest

    def _read(self, question: Callable[[], _Answer]) -> _Answer:
        try:
            return question()
        except RecordTorn as torn:
            raise ManifestDamaged(
                sink=self._context.sink, where=self._places.staging_root, reason=torn
            ) from torn

    def _is_past(self, number: int) -> bool:
        """Return whether any driver has published this manifest."""
        return self._manifests.mark() >= number

    def _move(
        self,
        newest: Manifest | None,
        after: Held,
        staged: Staged,
        columns: Json,
        *,
        replaces: bool = False,
    ) -> None:
        moved = replace(self._manifest(newest, after, columns), staged=staged, replaces=replaces)
        if staged.rows or staged.overwrite:
            moved = replace(moved, claims=self.owners.claim_window(newest))
        self._manifests.move_past_roll_ups(newest, moved)

    def _manifest(self, newest: Manifest | None, after: Held, columns: Json) -> Manifest:
        context = self._context
        ledgers = {**({} if newest is None else newest.ledgers), context.sink: after}
        by_copy = newest is None and context.is_copy
        return Manifest(
            0,
            context.pipeline,
            context.sink,
            ledgers,
            columns=columns,
            by_copy=by_copy,
            claims=self.owners.keep_claim(newest),
        )

    def _resolve(self, window: Window, before: int, error: Exception) -> None:
        """Find out whether a failed commit took effect, and return only if it did.

        After a failed fsync the storage refuses to answer, as it could report lost data (I7).
        """
        try:
            held = self.held()
        except Exception as unreadable:  # noqa: BLE001 (any error leaves it unknown)
            self._failure, self._staged = f"window {window.id}: {unreadable}", None
            raise CommitUnknown(
                sink=self._context.sink, window_id=window.id, reason=unreadable
            ) from error
        known = held and (held.log_id, held.window_id, held.digest, held.run_id)
        if known == (window.log_id, window.id, window.digest, self._context.run_id):
            logger.warning(
                "Sink %s holds %s, although writing its manifest reported an error: %s",
                self._context.sink,
                self._named(window.id),
                error,
            )
            return
        if known and held and (held.window_id, held.digest) == (before, window.previous):
            if isinstance(self._tree, BucketTree):
                self._staged = None  # The request may still arrive, so only a sweep may delete.
            raise self._not_held(window, error) from error
        raise self._fenced(f"{self._at(held)}, not {self._named(before)}") from error

    def _cannot_exchange(self, folder: str, window_id: int) -> str | None:
        assert isinstance(self._tree, ExchangingTree), "the caller has checked it"
        empty = self._staging.as_replacement(Staged(), window_id)
        scratch = replace(self._places, is_redo=bool(self._context.redo)).staged(empty.folder)
        reason = self._tree.cannot_exchange(folder, scratch)
        self._staging.drop(empty)
        return reason

    def _probe_exchange(self) -> None:
        reason = self._cannot_exchange(self._places.window(0), 0)
        if reason is not None:
            what = "a redo" if self._context.redo else "redo=True"
            raise FolderUnsuitable(
                sink=self._context.sink,
                path=self._places.path,
                reason=f"{what} must exchange two folders atomically, which failed: {reason}",
                remedy="Use a local file system of Linux, such as ext4 or XFS.",
            )

    def _usable(self) -> None:
        if self._failure is not None:
            raise PreviousFailure(what=f"Sink {self._context.sink}", reason=self._failure)

    def _taken(self, reason: str, remedy: str) -> FolderTaken:
        return FolderTaken(
            sink=self._context.sink, path=self._places.path, reason=reason, remedy=remedy
        )

    def _not_replaced(self, reason: str, remedy: str) -> FolderNotReplaced:
        return FolderNotReplaced(
            sink=self._context.sink, path=self._places.path, reason=reason, remedy=remedy
        )

    def _named(self, window_id: int) -> str:
        return words().numbered(window_id, self._context.sink)

    def _at(self, held: Held | None) -> str:
        return (
            f"the ledger of sink {self._context.sink} is at {_position(held, self._context.sink)}"
        )

    def _not_held(self, window: Window, reason: object) -> NotHeld:
        return NotHeld(sink=self._context.sink, window_id=window.id, reason=reason)

    def _fenced(self, evidence: str) -> Fenced:
        return Fenced(pipeline=self._context.pipeline, evidence=evidence)


def manifest_of_run(commit: Manifest, run: RunCommit) -> Manifest:
    """Return a run's own manifest for its commit among the job's."""
    return Manifest(run.number, commit.pipeline, commit.sink, {commit.sink: run.held}, columns={})


def _position(held: Held | None, sink: str) -> str:
    if held is None:
        return f"no {words().window}"
    identity = f"{held.identity.target}, {held.identity.mode}"
    return (
        f"{words().numbered(held.window_id, sink)} of {words().driver} {held.run_id} ({identity})"
    )


# A running driver may take the next manifest's number, or purge one while it is being read.
_RACES_MAX = 100
_UNPUBLISHED = "it holds a window that is not published yet"


def despite_driver(step: Callable[[], _Answer]) -> _Answer:
    """Repeat a step that lost a race with the running pipeline."""
    for _ in range(_RACES_MAX):
        with suppress(Fenced):
            return step()
    return step()


class RedoRun(SinkRun):
    """A redo of past windows. It shares the manifests with the pipeline, which may be running.

    Its staged folders lie apart and have the redo's number. After the exchange they contain the
    old files, which the next redo deletes.
    """

    def __init__(self, tree: Tree, places: Places, *others: Any) -> None:
        super().__init__(tree, places, *others)
        self._apart, context = replace(places, is_redo=True), self._context
        self._staging = Staging(tree, self._apart, self._settings, context.sink, context.run_id)
        self._staging.number = context.redo
        # Listing every folder is slow. Doing it for each attempt loses all races to a busy driver.
        self._joined: list[layout.PublishedFile] | None = None
        self._own_manifest: int | None = None
        self._checked_files: Sequence[tuple[str, int]] = ()

    def _newest(self) -> Manifest | None:
        return despite_driver(super()._newest)

    def stored_rows(self, window_id: int) -> StoredRows:
        """Implement `Sink.stored_rows`."""
        if despite_driver(self._committing.is_stalled):
            return StoredRows(None, (), _UNPUBLISHED, "Run the pipeline first.")
        if obstacle := self._obstacle(window_id):
            return StoredRows(None, (), *obstacle)
        folder, total = self._places.window(window_id), 0
        header = self._settings.format == "csv" and self._settings.is_enabled("header")
        recorded = self._recorded_columns()
        schema = FolderColumns.from_json(recorded).schema if recorded else None
        columns = () if schema is None else (*schema.names, *self._settings.partition_by)
        for name, _ in walk(self._tree, folder):
            if (count := row_counter(self._settings, name)) is None:
                return StoredRows(None, columns)
            with self._tree.open(layout.join_path(folder, name)) as stream:
                total += count(stream) - header
        return StoredRows(total, columns)

    def _obstacle(self, window_id: int) -> tuple[str, str] | None:
        if self._joined is None:  # Windows come in ascending order.
            self._joined = joined_files(self._tree, self._places, layout.WINDOWS, window_id)
        if joined := next((f for f in self._joined if f.first <= window_id <= f.last), None):
            reason = f"a roll-up has joined it with other windows in {joined.path}"
            return reason, f"Choose windows after {joined.last}."
        folder = self._places.window(window_id).rpartition("/")[2]
        for path, _ in walk(self._tree, self._places.path, folder):
            if layout.published_file(layout.WINDOWS, path) is None:
                return f"the sink did not write the file {path}", "Move that file away."
        return None

    def prepare(self, schema: pyarrow.Schema) -> None:
        """Also check that the file system can exchange folders."""
        super().prepare(schema)
        for folder in (self._apart.staging, self._apart.staged()):
            self._tree.make(folder)
        self._probe_exchange()

    def _write(self, window: Window, frame: Frame) -> tuple[Staged, FolderColumns]:
        self._columns = None
        staged, columns = super()._write(window, frame)
        # The names show whether the exchange has been made, so each attempt needs its own.
        return self._staging.as_replacement(staged, window.id, f"-{uuid4().hex[:8]}"), columns

    def replace_rows(self, window: Window) -> None:
        """Create the next manifest, and exchange the window's folder."""
        if evidence := despite_driver(lambda: self._commit(window)):
            raise self._fenced(evidence)
        despite_driver(self._committing.settle)
        self._staging.sweep(self._context.redo, ())

    def _commit(self, window: Window) -> str | None:
        """Return why this redo is fenced, if it is. Raises Fenced only for a lost race."""
        assert self._staged is not None, "stage() comes first"
        context, (_, staged, columns) = self._context, self._staged
        # With all manifests carried out, the folder cannot change without another manifest.
        if (newest := self._committing.wait_until_published()) is None:
            raise self._not_held(window, _UNPUBLISHED)
        if newest.redo > context.redo:
            return f"its redo {newest.redo} has reached sink {context.sink}"
        if not window.is_in(held := newest.ledgers.get(context.sink), self._identity):
            return self._at(held)
        # A roll-up of this window takes files from its folder, and their names never come back.
        files = walk(self._tree, self._places.window(window.id))
        if newest.number != self._own_manifest and not (files and files == self._checked_files):
            self._joined = None
        self._checked_files = files
        if obstacle := self._obstacle(window.id):
            raise self._taken(f"window {window.id} cannot be replaced: {obstacle[0]}", obstacle[1])
        self._check_staged(window, newest)
        moved = Manifest(0, context.pipeline, context.sink, newest.ledgers, staged, replaces=True)
        moved = replace(moved, columns=columns.to_json(), past_window=window.id, redo=context.redo)
        # After any other error the manifest may exist, so its files must stay.
        kept, self._staged, self.row_count = self._staged, None, staged.rows
        try:
            self._own_manifest = self._manifests.move(newest, moved).number
        except Fenced:
            self._staged = kept
            raise
        return None
