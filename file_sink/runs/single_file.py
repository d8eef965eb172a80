"""What an open FileSink does if its target is one file.

A window is staged and held as in any folder. To publish, the driver writes the present file and the
held windows into a new file, records that in a manifest as a roll-up does, and renames it over the
old one. The rename takes its source away, so a paused driver cannot repeat it later.

The manifest has the new file's fingerprint. An append goes only to a file that still has it.
"""

from __future__ import annotations

import io
import tempfile
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any, BinaryIO

import pyarrow

from file_sink.copies.clearing import delete_files
from file_sink.errors import FolderTaken, FolderUnsuitable, RollUpRefused, RowsLost
from file_sink.filesystems.buckets import BucketTree
from file_sink.filesystems.local import LocalTree
from file_sink.layout import join_path, parent_of
from file_sink.manifests import Manifest, Overwrite, Rolled, Staged, StagedFile, WholeFile
from file_sink.publishing.columns import Conforming, FolderColumns, inspect_file
from file_sink.publishing.committing import Proposed
from file_sink.runs.windows import SinkRun
from file_sink.settings import ADD_COLUMNS, FAIL
from file_sink.writing.concatenating import join
from file_sink.writing.writers import nested_as_json
from windowed_base.messages.caller import words
from windowed_base.messages.errors import Fenced, KitError, RecordNotFound, tell
from windowed_base.messages.words import Fix
from windowed_base.model.findings import Findings
from windowed_base.model.wiring import Held, SinkIdentity, TargetState
from windowed_base.spark.batches import collected
from windowlog.storage.local import explain_os_error

if TYPE_CHECKING:
    from windowed_base.contracts import Frame
    from windowed_base.model.values import Json
    from windowed_base.model.window import Window

# From this size on, a backlog's windows wait until they add half to the file, or the run pauses.
# Rewriting it for each window would take quadratic time.
WAITS_FROM_BYTES = 16 * 2**20
# S3 copies at most 5 GiB at once, and joining may make a file somewhat larger.
BUCKET_BYTES_MAX = 4 * 2**30
_JOINED = "joined"


class SingleFileRun(SinkRun):
    """The run of a sink with `single_file`."""

    _tree: LocalTree | BucketTree

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        settings = self._settings
        self._has_overwritten = False  # No folder is set aside.
        # All rows get a new column, so readers need no warning.
        quiet = settings if settings.evolve == FAIL else replace(settings, evolve=ADD_COLUMNS)
        self._conforming = Conforming(
            quiet, self._context.sink, self._places.path, is_copy=self._context.is_copy
        )
        self._is_file_checked = False
        self._waiting_bytes = 0
        self._waiting_window: int | None = None

    # ------------------------------------------------------------------------
    # The file that is there

    def _check_path(self) -> None:
        if self._tree.kind(self._places.path) == "folder":
            raise FolderUnsuitable(
                sink=self._context.sink,
                path=self._places.path,
                reason="the sink must write one file of that name",
                remedy="Move the folder away, or choose another name.",
            )

    def _size(self) -> int | None:
        try:
            with self._tree.open(self._places.path) as stream:
                return stream.seek(0, io.SEEK_END)
        except RecordNotFound:
            return None

    def _fingerprint(self) -> str:
        """Return "" for a missing file."""
        with suppress(RecordNotFound):
            return self._tree.fingerprint(self._places.path)
        return ""

    def _written(self) -> WholeFile:
        newest = self._newest()
        return (newest and newest.file) or WholeFile()

    def _check_file(self, written: WholeFile) -> None:
        """Raise FolderTaken unless an append would keep and extend exactly the sink's own rows."""
        if not written.fingerprint:
            if self._size():
                raise self._foreign("the file exists, and this sink has not written it")
        elif (found := self._fingerprint()) != written.fingerprint:
            what = "changed" if found else "removed"
            raise self._foreign(f"the file was {what} after the sink wrote it", "Put it back")
        elif written.form:
            self._check_form(written.form)

    def _check_form(self, form: str) -> None:
        if form != _form(self._identity):
            raise self._foreign(f"its earlier rows were written as {form!r}", "Use those options")

    def _foreign(self, reason: str, remedy: str = "Move it away") -> FolderTaken:
        fix = Fix("replace the file", target={"mode": "overwrite"})
        remedy = f"{remedy}, choose another name, or replace it with {words().passing(fix)}."
        return self._taken(reason, remedy).fixed_by(fix)

    def target(self) -> TargetState:
        """Count the file as present while the sink still has to write it."""
        newest = self._newest()
        is_due = newest is not None and not self._written().fingerprint
        is_due = is_due or any(move.rolled for move in self._unpublished())
        return replace(self._other_sinks(newest), exists=is_due or self._size() is not None)

    def free_from(self) -> int:
        """Return the window after the newest one in the file."""
        is_free = self._settings.overwrites or self._size() is None
        return 1 if is_free else self._written().window_id + 1

    def adopt(self, before: Held | None, after: Held) -> None:
        """Finish a dead driver's rename first, so that the file shows what the ledger has."""
        self._despite_others(self._finish_renames)
        super().adopt(before, after)

    def _check_adoption(self, newest: Manifest | None, held: Held | None, after: Held) -> None:
        if self._settings.overwrites:
            return
        if not self._has_rows(after):
            self._check_file(WholeFile())
        elif after.window_id < (last := self.free_from() - 1):
            if (now := self.held()) != held:
                raise self._fenced(self._at(now))
            raise self._foreign(f"the file already has the rows up to {self._named(last)}")

    def _has_rows(self, after: Held) -> bool:
        """Tell whether the sink's file, or windows that wait for it, outlast this adoption."""
        waiting = (move for move in self._unpublished() if move.window_id <= after.window_id)
        is_there = bool(self._written().fingerprint) and self._size() is not None
        return is_there or any(move.staged.files for move in waiting)

    def _move_by_adoption(self, newest: Manifest | None, after: Held) -> None:
        """Keep the columns in any mode, and forget a file that is gone."""
        keeps = newest is not None and self._has_rows(after)
        moved = self._manifest(newest, after, newest.columns if newest and keeps else {})
        file = WholeFile() if self._size() is None else None
        self._manifests.move(newest, replace(moved, file=file))

    # ------------------------------------------------------------------------
    # Staging

    def prepare(self, schema: pyarrow.Schema) -> None:
        """Check the schema, and create the staging folder."""
        self._usable()
        self._check_schema(schema)
        self._tree.make(self._places.staged())

    def preflight(self, findings: Findings, window: Window, rows: pyarrow.Table | None) -> None:
        """Implement `Sink.preflight`."""
        findings.add("unchecked", "The format's writer and the rename need a write to try.")
        if not self._settings.overwrites and not any(move.rolled for move in self._unpublished()):
            self._check_file(self._written())
        if rows is not None:
            self._check_schema((rows := self._flat(rows)).schema)
            self._try_rows(rows)

    def check_format(self, schema: pyarrow.Schema) -> None:
        """Check the columns as they are written."""
        super().check_format(self._flat(schema.empty_table()).schema)

    def _flat(self, rows: pyarrow.Table) -> pyarrow.Table:
        return nested_as_json(rows) if self._settings.format == "csv" else rows

    def _find_columns(self, recorded: Json, schema: pyarrow.Schema) -> FolderColumns:
        return FolderColumns.from_json(recorded) if recorded else FolderColumns()

    def _published_schema(self, found: FolderColumns) -> pyarrow.Schema | None:
        if not self._size():
            return None
        return found.schema or inspect_file(self._tree, self._places.path, self._settings).schema

    def _columns_to_keep(self, schema: pyarrow.Schema) -> FolderColumns:
        """Text has no types, so there only the names and their order count."""
        kept = super()._columns_to_keep(schema)
        if kept.schema is None or self._settings.format == "parquet":
            return kept
        is_free = self._settings.evolve != FAIL
        given = {name.lower() for name in schema.names if is_free}
        fields = (
            f.with_type(pyarrow.null()) if f.name.lower() in given else f for f in kept.schema
        )
        return FolderColumns(pyarrow.schema(fields))

    def _write(self, window: Window, frame: Frame) -> tuple[Staged, FolderColumns]:
        rows = self._flat(collected(frame))
        if not self._settings.overwrites and not self._is_file_checked:
            self._despite_others(self._finish_renames, lambda: self._check_file(self._written()))
            self._is_file_checked = True
        staged, columns = super()._write(window, rows)
        if staged.overwrite and not staged.rows:
            return staged, FolderColumns(rows.schema)
        if not staged.rows:
            assert self._columns is not None
            return staged, self._columns
        self._check_size(staged)
        return staged, columns

    def _check_size(self, staged: Staged) -> None:
        if not isinstance(self._tree, BucketTree):
            return
        before = 0 if staged.overwrite else (self._size() or 0) + self._waiting_bytes
        if before + _bytes(staged) > BUCKET_BYTES_MAX:
            self._staging.drop(staged)
            raise self._taken(
                f"one file in a bucket can have at most {BUCKET_BYTES_MAX / 2**30:g} GiB",
                "Write a folder instead.",
            )

    def _as_overwrite(self, window: Window, staged: Staged) -> Staged:
        if not staged.rows and not self._empties_folder(window):
            self._staging.drop(staged)
            return Staged()
        return replace(staged, overwrite=Overwrite(0, is_atomic=True))

    def hold(self, window: Window, *, redo: bool = False) -> None:
        """Commit, and say which columns are new."""
        assert self._staged is not None, "stage() comes first"
        staged, before = self._staged[1], self._columns and self._columns.schema
        super().hold(window, redo=redo)
        self._waiting_bytes += _bytes(staged)
        after = self._columns and self._columns.schema
        if before and after and (new := [n for n in after.names if n not in before.names]):
            tell(f"{self._places.path} has new columns: {', '.join(new)}")

    # ------------------------------------------------------------------------
    # Publishing

    def committed(self, window_id: int) -> None:
        """Publish, unless a pipeline is adding small windows to a large file."""
        self._usable()
        self._waiting_window = window_id
        may_wait = self._context.inputs and self._context.is_sole and not self._settings.overwrites
        size = (self._size() or 0) if may_wait and self._waiting_bytes else 0
        if size < WAITS_FROM_BYTES or 2 * self._waiting_bytes >= size:
            self.idle()

    def idle(self) -> None:
        """Publish the committed windows that wait."""
        window_id, self._waiting_window = self._waiting_window, None
        if window_id is not None and self._failure is None:
            self._despite_others(self._finish_renames, partial(self._publish_all, window_id))
            self._waiting_bytes = 0

    def close(self) -> None:
        """Publish what waits, and close."""
        try:
            self.idle()
        finally:
            super().close()

    def propose_roll_up(self) -> Proposed:
        """Refuse, since there is nothing to join."""
        raise RollUpRefused(
            sink=self._context.sink, path=self._places.path, reason="it is one file", remedy=""
        )

    def _despite_others(self, *steps: Callable[[], None]) -> None:
        """Begin again if another driver has moved on, and so changed the files under our hands."""
        while True:
            seen = self._newest(), self._manifests.mark()
            try:
                for step in steps:
                    step()
            except (Fenced, FolderTaken, RecordNotFound, RowsLost):
                if seen == (self._newest(), self._manifests.mark()):
                    raise
            else:
                return

    def _unpublished(self) -> list[Manifest]:
        moves = self._read(self._manifests.moves)
        return [] if moves is None else moves[1]

    def _publish_all(self, window_id: int) -> None:
        if (moves := self._read(self._manifests.moves)) is None:
            return
        newest, unpublished = moves
        if any(move.rolled for move in unpublished):
            raise self._fenced("it is publishing the file")
        held = [move for move in unpublished if move.staged != Staged()]
        if any(move.window_id > window_id for move in held):
            return
        last = max((at for at, move in enumerate(held) if move.staged.overwrite), default=None)
        is_current = last is not None and held[last].held.identity == self._identity
        if not held:
            self._manifests.published(newest.number)
        elif is_current or not self._settings.overwrites:
            self._rename(self._record(newest, held[last:], is_whole=last is not None))
        else:
            return  # These windows are from before a change of mode. The next one replaces them.
        self._staging.sweep(min(window_id, newest.held.window_id) + 1, ())

    def _record(self, newest: Manifest, held: Sequence[Manifest], *, is_whole: bool) -> Manifest:
        """Write the next file, and create the manifest that names it."""
        for move in held:
            self._check_form(_form(move.held.identity))
        written = newest.file or WholeFile()
        pieces = [(move, file) for move in held for file in move.staged.files]
        paths = [self._checked_path(move, file) for move, file in pieces]
        if not is_whole and written.fingerprint:
            paths.insert(0, self._places.path)
        if len(paths) == len(pieces) == 1:
            folder, file = pieces[0][0].staged.folder, pieces[0][1]
        else:
            folder = self._staging.new_folder(held[-1].window_id)
            try:
                file = self._joined(paths, self._places.staged(folder))
            except Exception:
                self._staging.drop(Staged(folder))
                if not is_whole:
                    self._check_file(written)
                raise
        # Checked last, because the file may be edited while it is read.
        if not is_whole:
            self._check_file(written)
        rolled = Rolled(folder, () if is_whole else (written.fingerprint,), (file,))
        whole = WholeFile(file.fingerprint, held[-1].window_id, _form(self._identity))
        moved = replace(newest.follower(newest.sink), rolled=rolled, file=whole)
        return self._manifests.move(newest, moved)

    def _checked_path(self, move: Manifest, file: StagedFile) -> str:
        folder = self._places.staged(move.staged.folder)
        try:
            self._publishing.check_content(move, folder, {file.name: file})
        except RecordNotFound:
            raise self._publishing.missing(move, self._places.path) from None
        return join_path(folder, file.name)

    def _joined(self, paths: Sequence[str], folder: str) -> StagedFile:
        path, files = join_path(folder, _JOINED), [partial(self._tree.open, one) for one in paths]
        try:
            if isinstance(self._tree, LocalTree):
                with self._tree.create(path) as output:
                    join(files, _KeptOpen(output), self._settings)
                    size = output.tell()
            else:
                with tempfile.TemporaryFile() as output:
                    join(files, _KeptOpen(output), self._settings)
                    size = output.tell()
                    self._tree.upload(path, output)
        except KitError:
            raise
        except OSError as error:
            raise explain_os_error(error, self._places.staging, "writing the file") from error
        for each in (path, folder, self._places.staged()):
            self._tree.sync(each)
        return StagedFile(_JOINED, size, None, self._tree.fingerprint(path))

    def _finish_renames(self) -> None:
        for move in self._unpublished():
            if move.rolled is None:
                continue
            (file,), found = move.rolled.files, self._fingerprint()
            source = join_path(self._places.staged(move.rolled.folder), file.name)
            with suppress(RecordNotFound):
                if self._tree.fingerprint(source) != file.fingerprint:
                    raise self._publishing.missing(move, self._places.path)
                if found != file.fingerprint and not self._settings.overwrites:
                    for replaced in move.rolled.replaced:
                        self._check_file(WholeFile(replaced))
            self._rename(move)

    def _rename(self, move: Manifest) -> None:
        assert move.rolled is not None
        path, (file,) = self._places.path, move.rolled.files
        source = join_path(self._places.staged(move.rolled.folder), file.name)
        if isinstance(self._tree, LocalTree):
            with suppress(RecordNotFound):
                self._publishing.keep_permissions(path, source)
        try:
            self._tree.replace(source, path)
        except RecordNotFound:
            # Another driver has renamed it. If it was lost instead, the old file is still there.
            is_old = (found := self._fingerprint()) != file.fingerprint
            is_old = is_old and found in move.rolled.replaced and not self._settings.overwrites
            if is_old and not self._is_past(move.number):
                raise self._publishing.missing(move, path) from None
        self._tree.sync(parent_of(path) or "/")
        self._refresh_cache()
        self._manifests.published(move.number)

    # ------------------------------------------------------------------------
    # Starting over

    def _deletions(self, newest: Manifest | None) -> list[str]:
        written, found = (newest and newest.file) or WholeFile(), self._fingerprint()
        if not (written.fingerprint and found):
            return []
        edits = "" if found == written.fingerprint else ", with the changes that were made to it"
        return [f"delete the file {self._places.path}{edits}"]

    def _delete_published(self, newest: Manifest | None) -> None:
        if self._deletions(newest):
            above, _, name = self._places.path.rpartition("/")
            delete_files(self._tree, above or "/", [name])


class _KeptOpen(io.RawIOBase):
    """Passes writes on. pyarrow closes the streams that it is given."""

    def __init__(self, stream: BinaryIO) -> None:
        self._stream = stream

    def writable(self) -> bool:
        return True

    def write(self, data: Any) -> int:
        return self._stream.write(data)


def _bytes(staged: Staged) -> int:
    return sum(file.bytes for file in staged.files)


def _form(identity: SinkIdentity) -> str:
    """Return the part of the sink's identity that says how the file is written."""
    return identity.mode.removesuffix(", overwrite")
