"""FileState: the state of a pipeline as Parquet files, in a folder, on HDFS or in a bucket."""

from __future__ import annotations

import logging
import re
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cache, cached_property, partial
from os import PathLike
from typing import TYPE_CHECKING, Any, cast

import pyarrow

from file_sink import layout
from file_sink.errors import CheckpointDamaged, FrameUnsuitable
from file_sink.filesystems.buckets import ObjectTree
from file_sink.filesystems.hdfs import HdfsTree
from file_sink.filesystems.tree import Tree, walk
from file_sink.layout import FILES
from file_sink.manifests import Staged as Written
from file_sink.manifests import StagedFile
from file_sink.settings import Settings, checked_settings, schema_findings, tree_of
from file_sink.writing.staging import Staging, StatePlaces
from file_sink.writing.writers import arrow_codec
from windowlog.access.threads import ThreadPool
from windowlog.arguments import known_arguments
from windowlog.contracts import Checkpoint, Staged, StateStore
from windowlog.errors import BadArgument, Fenced, RecordNotFound, tell
from windowlog.expiry import check_expiry
from windowlog.records import STATES, CheckpointRecords, Saved, SavedFile, SavedLayer, staged_window
from windowlog.rows import parquet
from windowlog.rows.schema import as_arrow
from windowlog.rows.spill import Spill
from windowlog.spark.batches import collected
from windowlog.spark.sessions import session_setting
from windowlog.spark.versions import parse_with_spark, to_arrow, to_dataframe
from windowlog.state.layers import STAMP, Layer, Layers, Shape, with_state

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession
    from pyspark.sql.types import StructType

    from windowlog.contracts import Frame, StateContext

logger = logging.getLogger(__name__)


# ----------------------------------------------------------------------------
# The schema

_SCHEMA = 'Pass a Spark DDL string such as "word string, n long", a StructType or a pyarrow.Schema'
_TIMESTAMPS = "spark.sql.parquet.outputTimestampType"
# Cuts the Java stack trace off Spark's error message.
_MAX_ERROR_CHARS = 300
# spark.sql.execution.arrow.useLargeVarTypes renames these types, but the files are the same. A word
# before a colon is a field name, not a type.
_LARGE = re.compile(r"\blarge_(string|binary|list)\b(?!:)")
# Spark calls a list's field "element", and pyarrow calls it "item".
_LIST_FIELD = re.compile(r"\blist<\w+: ")
# The type, and not a column of this name.
_TIMESTAMP = re.compile(r"\btimestamp(?=\s*(?:[,>]|$|not\s|comment\s))", re.IGNORECASE)


def _type_names(columns: Mapping[str, object]) -> dict[str, str]:
    """Name the columns' Arrow types, in the same words for every form of a schema."""
    return {
        name: _LIST_FIELD.sub("list<element: ", _LARGE.sub(r"\1", str(kind)))
        for name, kind in columns.items()
    }


class Columns:
    """A state's schema, given as DDL, a StructType or a pyarrow.Schema.

    A session converts the first two, because a state may have every type that Spark has.
    """

    def __init__(self, given: str | StructType | pyarrow.Schema) -> None:
        if not (given.strip() if isinstance(given, str) else _names_in(given)):
            raise BadArgument(argument="schema", value=given, allowed=_SCHEMA)
        self._given = given
        self._is_arrow = isinstance(given, pyarrow.Schema)
        self._known: pyarrow.Schema | None = given if self._is_arrow else None

    @property
    def names(self) -> list[str] | None:
        """The column names, or None if only a session can parse the DDL and none has yet."""
        schema = self._arrow(None)
        return None if schema is None else list(schema.names)

    def _arrow(self, spark: SparkSession | None) -> pyarrow.Schema | None:
        """Return the schema in Arrow, or None if that needs a session and there is none."""
        if self._known is None and spark is None:
            with suppress(BadArgument):
                return as_arrow(self._given)
        elif self._known is None:
            empty: Any = self.empty(spark)
            try:
                self._known = to_arrow(empty).schema
            except Exception as error:
                to_arrow(_frame(cast("SparkSession", spark), "any int"))
                raise self._refused(error) from error
        return self._known

    def settings(self, compression: str | None) -> Settings:
        """Return the settings for writing Parquet files into one folder."""
        return checked_settings(
            format="parquet",
            layout=FILES,
            partition_by=(),
            sort_by=(),
            options=None,
            compression=compression,
            target_file_bytes=None,
            max_records_per_file=None,
            rollup=None,
        )

    def empty(self, spark: SparkSession | None) -> DataFrame | pyarrow.Table:
        """Return an empty frame. Raises BadArgument for a schema that cannot be used."""
        if spark is None:
            return as_arrow(self._known or self._given).empty_table()
        given = cast("Any", self._given).empty_table() if self._is_arrow else self._given
        try:
            return _frame(spark, given)
        except Exception as error:
            _frame(spark, "any int")  # raises if the session is broken rather than the schema
            raise self._refused(error) from error

    def _refused(self, error: Exception) -> BadArgument:
        allowed = (
            f"{_SCHEMA}, with types that Spark can convert to Arrow. Spark reported:"
            f" {str(error)[:_MAX_ERROR_CHARS]}"
        )
        return BadArgument(argument="schema", value=self._given, allowed=allowed)

    def recorded(self, spark: SparkSession | None) -> dict[str, str] | None:
        """Return each column's Arrow type name, as checkpoints store it.

        Return None if that needs a session and there is none, as when a command opens the state.
        """
        schema = self._arrow(spark)
        return None if schema is None else _type_names({one.name: one.type for one in schema})

    def differ(self, saved: Mapping[str, str], spark: SparkSession | None) -> bool:
        """Tell whether a checkpoint is known to have other columns."""
        wanted, found = self.recorded(spark), _type_names(saved)
        if wanted is None:
            return False
        if self._known is None and isinstance(self._given, str):
            # To the job's session, `timestamp` may have meant timestamp_ntz.
            return found not in (
                wanted,
                Columns(_TIMESTAMP.sub("timestamp_ntz", self._given)).recorded(None),
            )
        return wanted != found

    def check_saved(self, saved: Mapping[str, str], spark: SparkSession | None) -> None:
        """Refuse to load timestamps without a zone as ones with a zone, which `differ` allows."""
        if self.recorded(spark) != _type_names(saved) and not self.differ(saved, spark):
            allowed = "The state's timestamps have no time zone. Declare them as timestamp_ntz"
            raise BadArgument(argument="schema", value=self._given, allowed=allowed)

    def check_session(self, where: str, frame: DataFrame) -> None:
        """Raise FrameUnsuitable if the frame's session would truncate its timestamps."""
        kinds = self.recorded(frame.sparkSession) or {}
        cut = [name for name, kind in kinds.items() if "timestamp[us, tz=" in kind]
        if cut and session_setting(frame.sparkSession, _TIMESTAMPS).upper() == "TIMESTAMP_MILLIS":
            findings = (
                f"{_TIMESTAMPS}=TIMESTAMP_MILLIS would drop the microseconds of"
                f" {', '.join(cut)}: set it to TIMESTAMP_MICROS"
            )
            raise FrameUnsuitable(sink=_NAME, path=where, findings=findings)

    def check(self, where: str, spark: SparkSession | None, made: Settings) -> None:
        """Raise FrameUnsuitable or BadArgument if this schema cannot be stored."""
        self.empty(spark)
        findings = schema_findings(made, self._arrow(spark))
        if findings:
            raise FrameUnsuitable(sink=_NAME, path=where, findings="; ".join(findings))


def _names_in(given: Any) -> list[str]:
    """Return the names of a StructType or a pyarrow.Schema, and none for anything else."""
    is_schema = isinstance(given, pyarrow.Schema) or hasattr(given, "fieldNames")
    return list(given.names) if is_schema else []


def _frame(spark: SparkSession, given: Any) -> DataFrame:
    """Return an empty DataFrame for DDL, a StructType or an empty Arrow table."""
    from pyspark.sql.types import StructType

    schema = parse_with_spark(given) if isinstance(given, str) else given
    if isinstance(schema, StructType):
        # Without limit(0), every use of the frame starts Python workers to read the empty list.
        return spark.createDataFrame([], schema).limit(0)
    return cast("DataFrame", to_dataframe(spark, given))


def key_of(key: Any, columns: Columns) -> tuple[str, ...]:
    """Validate `key=`, against the schema too if its columns are known yet."""
    names = (key,) if isinstance(key, str) else () if key is None else key
    good = isinstance(names, Sequence) and all(isinstance(name, str) and name for name in names)
    if not good or len(set(names)) < len(names):
        raise BadArgument(
            argument="key",
            value=key,
            allowed="Pass a column name or a list of distinct column names",
        )
    known = columns.names
    for name in names if known is not None else ():
        if name not in (known or ()):
            allowed = f"Choose among the columns of the schema: {', '.join(known or ())}"
            raise BadArgument(argument="key", value=name, allowed=allowed)
    return tuple(names)


# ----------------------------------------------------------------------------
# One run of a state store

# Stands for the sink's name in errors that sinks and states share.
_NAME = "(the state)"
_READERS = 4
# Verifying more than this takes seconds, so the user is told. HDFS only fetches checksums.
NOTICE_BYTES = 2 * 2**30
# A run may use a file for months. It reads it so often, to find damage while its copy is intact.
VERIFY_EVERY_S = 3600
# The first option keeps a path like .../day=1/... from adding a column. The others override session
# settings under which a state would silently lose rows.
_READING = {
    "recursiveFileLookup": "true",
    "ignoreMissingFiles": "false",
    "ignoreCorruptFiles": "false",
    # Spark 3.5 would refuse old dates in the driver's files. Its own files name their calendar.
    "datetimeRebaseMode": "CORRECTED",
}


class StateFiles:
    """What FileState does between open and close, in the folder `path`."""

    def __init__(
        self,
        tree: Tree,
        path: str,
        settings: Settings,
        columns: Columns,
        key: tuple[str, ...],
        context: StateContext,
    ) -> None:
        self._tree = tree
        self._path = path
        self._columns = columns
        self._key = key
        self._settings = settings
        self._context = context
        self._places = StatePlaces(path, context.log_id)
        self._staging = Staging(tree, self._places, settings, _NAME, context.run_id)
        self._storage = tree.records(path)
        self.records = self._records_of(context.log_id)
        self._ready = False
        # The layers that this run wrote, and the files of those that it knows as saved, by folder.
        self._written: dict[str, Written] = {}
        self._saved: dict[str, tuple[SavedFile, ...]] = {}
        self._verified_s: dict[str, float] = {}
        # Folders that a record may refer to, even if creating the record raised an error.
        self._named: set[str] = set()

    def _records_of(self, log_id: str) -> CheckpointRecords:
        return CheckpointRecords(self._storage, self._context.pipeline, log_id)

    def checkpoints(self) -> tuple[Checkpoint, ...]:
        """Return this log's checkpoints after verifying each."""
        found, all_saved = [], self.records.all()
        folders = {one.folder: one.files for saved in all_saved for one in saved.all_layers()}
        size = sum(file.bytes for files in folders.values() for file in files)
        damage = cache(self._damage)  # Checkpoints share folders.
        if size > NOTICE_BYTES and not isinstance(self._tree, HdfsTree):
            tell(f"verifying {size / 2**30:,.1f} GiB of state checkpoints in {self._path}")
        for saved in all_saved:
            problem = saved.checkpoint.problem or self._problem(saved, damage)
            if problem:
                logger.warning(
                    "The checkpoint of window %d in %s cannot be used: it %s",
                    saved.checkpoint.window_id,
                    self._path,
                    problem,
                )
            found.append(replace(saved.checkpoint, problem=problem))
        return tuple(found)

    def _problem(self, saved: Saved, damage: Callable[..., str]) -> str:
        if self._columns.differ(saved.columns, self._context.spark):
            was = ", ".join(f"{name} {kind}" for name, kind in saved.columns.items())
            return f"has other columns ({was})"
        if wrong := saved.other_key(self._key):
            return wrong
        return next(filter(None, (damage(one.folder, one.files) for one in saved.all_layers())), "")

    def _damage(self, folder: str, files: Sequence[SavedFile], *, reads: bool = True) -> str:
        """Describe the first file that differs from its record, or return ""."""
        sizes = dict(walk(self._tree, layout.join_path(self._path, folder)))
        paths = [layout.join_path(self._path, folder, file.name) for file in files]
        for path, file in zip(paths, files, strict=True):
            if file.name not in sizes:
                return f"lacks its file {path}"
            if sizes[file.name] != file.bytes:
                return f"has a damaged file: {path}"
        if not reads:
            return ""
        with ThreadPool(_READERS) as pool:
            fingerprints = pool.map(self._fingerprint, paths)
            for path, file, found in zip(paths, files, fingerprints, strict=True):
                if found != file.fingerprint:
                    return f"has a damaged file: {path}" if found else f"lacks its file {path}"
        return ""

    def _verify(self, folder: str, *, reads: bool = True) -> None:
        files = self._saved.get(folder)
        if files and (damage := self._damage(folder, files, reads=reads)):
            raise CheckpointDamaged(damage=damage, path=self._path)

    def _fingerprint(self, path: str) -> str:
        try:
            return self._tree.fingerprint(path)
        except RecordNotFound:
            return ""

    def load(self, checkpoint: Checkpoint | None) -> Staged:
        """Return a frame over exactly the files that the checkpoint lists."""
        self._columns.check(self._path, self._context.spark, self._settings)
        key_of(self._key, self._columns)  # the DDL has only now been parsed
        if checkpoint is None:
            return Layers(self._shape)
        saved = self.records.find(checkpoint)
        if checkpoint.folder:
            self._columns.check_saved(saved.columns, self._context.spark)
        self._saved |= {layer.folder: layer.files for layer in saved.all_layers()}
        return Layers(self._shape, list(map(self._layer, saved.all_layers())), saved.clock)

    def stage(self, window_id: int, frame: Frame) -> Staged:
        """Write a state or one of its layers. The driver writes a table, also if there is Spark."""
        known = frame if isinstance(frame, pyarrow.Table) else None
        if arrow_codec("parquet", self._settings.compression) is None:
            frame = self._shape.as_frame(frame)
        if not isinstance(frame, pyarrow.Table):
            self._columns.check_session(self._path, frame)
            if isinstance(self._tree, ObjectTree):
                frame = collected(frame)
        self._make_ready()
        written = self._staging.write(frame, window_id)
        if not written.rows:
            self._staging.drop(written)
            return Layers(self._shape)
        folder = layout.join_path(self._context.log_id, STATES, written.folder)
        self._written[folder] = written
        try:
            # Count now, not only at a checkpoint: the next window builds on these files.
            files = _saved_files(self._staging.seen(written, window_id))
            layer = self._layer(SavedLayer(folder, folder, STAMP in frame.schema.names, files))
            if self._context.spark is None:
                # Rows that pyarrow cannot read back, or that the schema forbids, must fail now.
                known = layer.read()
        except BaseException:
            self._staging.drop(written)
            raise
        return Layers(self._shape, [replace(layer, known=known)])

    @cached_property
    def _shape(self) -> Shape:
        return Shape(self._columns.empty(self._context.spark), self._key)

    def _make_ready(self) -> None:
        """Create the folders before the run's first write."""
        if not self._ready:
            for folder in (self._path, self._places.staging, self._places.staged()):
                self._tree.make(folder)
            self._ready = True

    def _layer(self, saved: SavedLayer) -> Layer:
        return Layer(
            self._shape,
            partial(self._rows, saved),
            saved.rows,
            saved.is_stamped,
            saved.folder,
            saved.origin,
            bytes=sum(file.bytes for file in saved.files),
            verify=partial(self._verify, saved.folder),
        )

    def _rows(self, saved: SavedLayer) -> Frame:
        files = [layout.join_path(self._path, saved.folder, file.name) for file in saved.files]
        spark = self._context.spark
        if spark is None:
            return Spill(map(self._shape.as_frame, _read(self._tree, files))).table()
        if isinstance(self._tree, ObjectTree):
            return Spill(_read(self._tree, files)).table()
        reader = spark.read.schema(self._shape.struct(is_stamped=saved.is_stamped))
        paths = (_escape_glob(self._tree.spark_path(file)) for file in files)
        return reader.options(**_READING).parquet(*paths)

    def save(self, window_id: int, digest: str, staged: Staged) -> Checkpoint:
        """Sync and verify the files unless they were saved before, then create the record."""
        self._make_ready()
        columns = self._columns.recorded(self._context.spark) or {}
        context, checkpoint = self._context, Checkpoint(window_id, 0, digest)
        made = Saved(
            checkpoint, context.pipeline, context.log_id, context.run_id, columns, key=self._key
        )
        made = with_state(made, staged, partial(self._settle, window_id))
        checkpoint = self.records.create(made).checkpoint
        message = "Saved the state after window %d in %s: rows=%d"
        logger.debug(message, window_id, self._path, checkpoint.rows)
        return checkpoint

    def _settle(self, window_id: int, folder: str) -> tuple[SavedFile, ...]:
        self._named.add(folder)
        if folder in self._saved:
            now_s = time.monotonic()
            if is_due := now_s - self._verified_s.setdefault(folder, now_s) >= VERIFY_EVERY_S:
                self._verified_s[folder] = now_s
            self._verify(folder, reads=is_due)
            return self._saved[folder]
        written = self._written[folder]
        if not self._staging.is_there(written):
            evidence = f"it has removed {layout.join_path(self._path, folder)}"
            raise Fenced(pipeline=self._context.pipeline, evidence=evidence)
        # Keep empty files too, because the state's frame refers to them.
        settled = self._staging.settle(written, window_id, keep_empty=True)
        self._saved[folder] = _saved_files(settled.files)
        return self._saved[folder]

    def drop(self, staged: Staged) -> None:
        """Delete a state that this run staged."""
        written = self._written.pop(staged.folder, None)
        if written is not None:
            self._staging.drop(written)

    def let_go(self, floor: int) -> None:
        """Delete the records before `floor`, then the folders that no record refers to."""
        self.records.let_go(floor)
        folders = self.records.folders()
        self._staging.sweep(floor, [folder.rpartition("/")[2] for folder in folders])
        self._saved = {f: saved for f, saved in self._saved.items() if f in folders}
        self._verified_s = {f: at for f, at in self._verified_s.items() if f in folders}
        self._named &= self._written.keys()
        self._written = {f: one for f, one in self._written.items() if self._may_exist(f, floor)}

    def _may_exist(self, folder: str, floor: int) -> bool:
        """Return whether this folder can have survived a sweep up to `floor`."""
        window_id = staged_window(folder.rpartition("/")[2])
        return folder in self._saved or (window_id is not None and window_id >= floor)

    def hand_on(self, checkpoint: Checkpoint, log_id: str, window_id: int, digest: str) -> None:
        """Create a record for the other log that refers to the same files."""
        saved = self.records.find(checkpoint)
        handed = replace(checkpoint, window_id=window_id, digest=digest, attempt=0)
        run_id = self._context.run_id
        made = replace(saved, checkpoint=handed, log_id=log_id, run_id=run_id)
        self._records_of(log_id).create(made)

    def close(self) -> None:
        """Close, and delete unsaved states so that repeated failures cannot fill the disk."""
        for folder, written in self._written.items():
            if folder not in self._named:
                with suppress(Exception):
                    self._staging.drop(written)
        self._written.clear()
        self._storage.close()


def _saved_files(files: Sequence[StagedFile]) -> tuple[SavedFile, ...]:
    return tuple(SavedFile(one.name, one.bytes, one.rows or 0, one.fingerprint) for one in files)


def _escape_glob(path: str) -> str:
    """Escape the characters that Spark's reader treats as a glob pattern."""
    return re.sub(r"([\\{}\[\]*?])", r"\\\1", path)


def _read(tree: Tree, files: list[str]) -> Iterator[pyarrow.Table]:
    for path in files:
        with tree.open(path) as stream:
            yield from parquet.read(parquet.opened(stream))


# ----------------------------------------------------------------------------
# FileState

# An object is sent in one request, which has 30 seconds by default.
OBJECT_ROWS_MAX = 250_000


@known_arguments
class FileState(StateStore):
    """Keeps the state of a pipeline as Parquet files. Pass it to `Pipeline` as `state=`.

    The state can be larger than the driver's memory. Every `checkpoint_every` windows, its changes
    are written, synced, read back (on HDFS: checksummed) and recorded as a checkpoint. Each log has
    its own subfolder, so pipelines can share a path. Nothing is created before the first state is
    written. See docs/state.md.

    On an object store, the driver writes and reads the files, through its temporary folder.

    Args:
        path: A local folder, a folder that the driver and all executors have mounted, an HDFS
            path as Spark sees it, such as `hdfs://namenode:8020/state`, or a URL such as
            `s3://bucket/state`.
        schema: The columns, as DDL such as "word string, n long", a StructType or a pyarrow.Schema.
        key: The columns that identify a row, for `state.get` and `state.change`. Default: none.
        expire_after_s: Drop a key that was not put for so many seconds, by the logged times of the
            windows. Requires `key`. Default: keys never expire.
        compression: The Parquet codec. Default: Spark's default.
        storage: How the driver reaches HDFS, as for `FileSink`.
        storage_options: The endpoint and credentials of an object store; see docs/cloud.md.
            Default: those in the cloud's usual variables and files.

    Raises:
        BadArgument: An argument is invalid. DDL is checked when the pipeline starts.

    Example:
        >>> state = FileState("state/totals", schema="word string, n long", key="word")
        >>> state.key
        ('word',)
    """

    keeps_changes = True
    _files: StateFiles | None = None

    def __init__(
        self,
        path: str | PathLike[str],
        *,
        schema: str | StructType | pyarrow.Schema,
        key: str | Sequence[str] | None = None,
        expire_after_s: float | None = None,
        compression: str | None = None,
        storage: Tree | str | None = None,
        storage_options: Mapping[str, object] | None = None,
    ) -> None:
        self._path, self._tree = tree_of(path, storage, storage_options, ObjectTree)
        self._columns = Columns(schema)
        self.key = key_of(key, self._columns)
        self.expire_after_s = check_expiry(expire_after_s, self.key)
        self._settings = self._columns.settings(compression)
        if isinstance(self._tree, ObjectTree):
            self._settings = replace(self._settings, max_records_per_file=OBJECT_ROWS_MAX)

    def __repr__(self) -> str:
        return f"FileState({self._path!r})"

    def describe(self) -> str:
        """Return the folder's full path."""
        return self._tree.place(self._path)

    def folders(self) -> Sequence[str]:
        """Return the folder, as an absolute path or a URL."""
        place = self._tree.place(self._path)
        return (self._tree.url(place) if isinstance(self._tree, HdfsTree) else place,)

    def open(self, context: StateContext) -> None:
        """Begin a run."""
        self.close()
        place = self._tree.place(self._path)
        self._files = StateFiles(
            self._tree, place, self._settings, self._columns, self.key, context
        )

    def checkpoints(self) -> tuple[Checkpoint, ...]:
        """Return all checkpoints after verifying the size and fingerprint of their files."""
        return self._opened().checkpoints()

    def present(self) -> set[tuple[int, int]]:
        """Return each checkpoint's window and attempt, from the record names alone."""
        return self._opened().records.present()

    def load(self, checkpoint: Checkpoint | None) -> Staged:
        """Return a frame over exactly the checkpoint's files."""
        return self._opened().load(checkpoint)

    def stage(self, window_id: int, frame: Frame) -> Staged:
        """Write the state into a new folder."""
        return self._opened().stage(window_id, frame)

    def save(self, window_id: int, digest: str, staged: Staged) -> Checkpoint:
        """Create a checkpoint. Raises CountsDiffer if the driver cannot see all written rows."""
        return self._opened().save(window_id, digest, staged)

    def drop(self, staged: Staged) -> None:
        """Delete a staged state's files."""
        self._opened().drop(staged)

    def let_go(self, floor: int) -> None:
        """Delete checkpoints and unsaved states before window `floor`."""
        self._opened().let_go(floor)

    def hand_on(self, checkpoint: Checkpoint, log_id: str, window_id: int, digest: str) -> None:
        """Share a checkpoint with another log. Its files stay in this log's folder, so keep it."""
        self._opened().hand_on(checkpoint, log_id, window_id, digest)

    def close(self) -> None:
        """Delete this run's unsaved states, and close the file system."""
        files, self._files = self._files, None
        if files is not None:
            files.close()
        self._tree.close()

    def _opened(self) -> StateFiles:
        assert self._files is not None, "open() comes first"
        return self._files
