"""FileState: the state of a pipeline as Parquet files, on this machine or on HDFS."""

from __future__ import annotations

import logging
import re
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import replace
from os import PathLike
from typing import TYPE_CHECKING, Any, cast

from file_sink import layout
from file_sink.errors import FrameUnsuitable
from file_sink.hdfs_tree import HdfsTree
from file_sink.layout import FILES
from file_sink.manifests import Staged as Written
from file_sink.settings import Settings, checked_settings, schema_findings, tree_of
from file_sink.staging import Staging, StatePlaces
from file_sink.tree import walk
from windowlog.contracts import Checkpoint, Staged, StateStore
from windowlog.errors import BadArgument, Fenced, RecordNotFound, tell
from windowlog.records import STATES, CheckpointRecords, Saved, SavedFile, staged_window

if TYPE_CHECKING:
    import pyarrow
    from pyspark.sql import DataFrame, SparkSession

    from file_sink.tree import Tree
    from windowlog.contracts import Frame, StateContext

logger = logging.getLogger(__name__)


# ----------------------------------------------------------------------------
# The columns of a state: as they are given, as Spark and Arrow call them, as records keep them.

_SCHEMA = 'Pass a Spark DDL string such as "word string, n long", or a pyarrow.Schema'
_TIMESTAMPS = "spark.sql.parquet.outputTimestampType"
# Of Spark's error: stacks of Java follow.
_MAX_TOLD = 300
# Types that a session's spark.sql.execution.arrow.useLargeVarTypes gives other names, and that
# files have once. What a colon follows is a field's name.
_LARGE = re.compile(r"\blarge_(string|binary|list)\b(?!:)")


class Columns:
    """`given` is Spark's DDL or a pyarrow.Schema. BadArgument for anything else."""

    def __init__(self, given: str | pyarrow.Schema) -> None:
        import pyarrow

        good = given.strip() if isinstance(given, str) else isinstance(given, pyarrow.Schema)
        if not good or (isinstance(given, pyarrow.Schema) and not given.names):
            raise BadArgument(argument="schema", value=given, allowed=_SCHEMA)
        self._given = given
        self._known: pyarrow.Schema | None = None if isinstance(given, str) else given

    @property
    def names(self) -> list[str] | None:
        """The columns' names; None where only Spark can tell."""
        return None if self._known is None else list(self._known.names)

    def settings(self, compression: str | None) -> Settings:
        """How the files are written: Parquet, in one folder."""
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
        """A frame without rows. BadArgument for DDL without a session, or that Spark refuses."""
        if spark is None:
            if self._known is None:
                allowed = "Pass a pyarrow.Schema when the pipeline runs without Spark"
                raise BadArgument(argument="schema", value=self._given, allowed=allowed)
            return self._known.empty_table()
        given = self._given if isinstance(self._given, str) else self._given.empty_table()
        try:
            return _frame(spark, given)
        except Exception as error:
            _frame(spark, "any int")  # or Spark does nothing at all
            raise self._refused(error) from error

    def _refused(self, error: Exception) -> BadArgument:
        allowed = (
            f"{_SCHEMA}, with types that Spark can convert to Arrow. Spark reported:"
            f" {str(error)[:_MAX_TOLD]}"
        )
        return BadArgument(argument="schema", value=self._given, allowed=allowed)

    def recorded(self, spark: SparkSession | None) -> dict[str, str] | None:
        """Column -> Arrow's word for its type, as records have it, whoever writes the rows; None
        where only Spark could tell, and there is no session (a command only looks).
        FrameUnsuitable for what Parquet cannot take."""
        if self._known is None and spark is not None:
            empty: Any = self.empty(spark)
            try:
                self._known = empty.toArrow().schema
            except Exception as error:
                _frame(spark, "any int").toArrow()
                raise self._refused(error) from error
        if self._known is None:
            return None
        return {field.name: _LARGE.sub(r"\1", str(field.type)) for field in self._known}

    def check_session(self, where: str, frame: DataFrame) -> None:
        """FrameUnsuitable where the session that writes this frame would cut what is in it."""
        kinds = self.recorded(frame.sparkSession) or {}
        cut = [name for name, kind in kinds.items() if "timestamp[us, tz=" in kind]
        if cut and str(frame.sparkSession.conf.get(_TIMESTAMPS)).upper() == "TIMESTAMP_MILLIS":
            findings = (
                f"{_TIMESTAMPS}=TIMESTAMP_MILLIS would drop the microseconds of"
                f" {', '.join(cut)}: set it to TIMESTAMP_MICROS"
            )
            raise FrameUnsuitable(sink=_NAME, path=where, findings=findings)

    def check(self, where: str, spark: SparkSession | None, made: Settings) -> None:
        """FrameUnsuitable for columns that Parquet cannot take; BadArgument as `empty`."""
        self.empty(spark)
        self.recorded(spark)
        assert self._known is not None, "a run has a session, or a schema of Arrow's"
        findings = schema_findings(made, self._known)
        if findings:
            raise FrameUnsuitable(sink=_NAME, path=where, findings="; ".join(findings))

    def cast(self, table: pyarrow.Table) -> pyarrow.Table:
        """The table with just these columns and types."""
        assert self._known is not None, "without Spark it is given"
        return table.select(self._known.names).cast(self._known)


def _frame(spark: SparkSession, given: Any) -> DataFrame:
    """Without rows."""
    from pyspark.sql.types import StructType

    if isinstance(given, str):
        schema: Any = StructType.fromDDL(given)
        # Without limit(0), every use of the frame starts Python workers to read the empty list.
        return spark.createDataFrame([], schema).limit(0)
    return spark.createDataFrame(given)


def key_of(key: Any, columns: Columns) -> tuple[str, ...]:
    """The key's columns, each once, and of the schema as far as that is known. BadArgument."""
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
# The files of one run's states: written by who writes a sink's, saved, found again.

# What errors that are made for sinks call it.
_NAME = "(the state)"
_READERS = 4
# Some seconds of reading and digesting; on HDFS only checksums are asked for.
TOLD_BYTES = 2 * 2**30
# Without the first, folders of a path like .../day=1/... would become columns. The others are
# what a session may be set to: a state would lose rows, and nobody would hear of it.
_READING = {
    "recursiveFileLookup": "true",
    "ignoreMissingFiles": "false",
    "ignoreCorruptFiles": "false",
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
        self._empty: Frame | None = None
        self._ready = False
        # Folder -> what is known of its files: of states that were written or loaded in this run.
        self._written: dict[str, Written] = {}
        self._saved: dict[str, Saved] = {}
        # Folders that a record may name, also where its creation failed.
        self._named: set[str] = set()

    def _records_of(self, log_id: str) -> CheckpointRecords:
        return CheckpointRecords(self._storage, self._context.pipeline, log_id)

    def checkpoints(self) -> tuple[Checkpoint, ...]:
        """All of this log, each looked at."""
        found, all_saved = [], self.records.all()
        size = sum(file.bytes for saved in all_saved for file in saved.files)
        if size > TOLD_BYTES and not isinstance(self._tree, HdfsTree):
            tell(f"verifying {size / 2**30:,.1f} GiB of state checkpoints in {self._path}")
        for saved in all_saved:
            problem = saved.checkpoint.problem or self._problem(saved)
            if problem:
                logger.warning(
                    "The checkpoint of window %d in %s cannot be used: it %s",
                    saved.checkpoint.window_id,
                    self._path,
                    problem,
                )
            else:
                self._saved[saved.checkpoint.folder] = saved
            found.append(replace(saved.checkpoint, problem=problem))
        return tuple(found)

    def _problem(self, saved: Saved) -> str:
        wanted = self._columns.recorded(self._context.spark)
        if wanted is not None and wanted != saved.columns:
            was = ", ".join(f"{name} {kind}" for name, kind in saved.columns.items())
            return f"has other columns ({was})"
        if wrong := saved.other_key(self._key):
            return wrong
        folder = layout.join_path(self._path, saved.checkpoint.folder)
        sizes = dict(walk(self._tree, folder)) if saved.files else {}
        for file in saved.files:
            if file.name not in sizes:
                return f"lacks its file {layout.join_path(folder, file.name)}"
            if sizes[file.name] != file.bytes:
                return f"has a damaged file: {layout.join_path(folder, file.name)}"
        with ThreadPoolExecutor(_READERS) as pool:
            names = [layout.join_path(folder, file.name) for file in saved.files]
            for path, file, found in zip(
                names, saved.files, pool.map(self._fingerprint, names), strict=True
            ):
                if found != file.fingerprint:
                    return f"has a damaged file: {path}" if found else f"lacks its file {path}"
        return ""

    def _fingerprint(self, path: str) -> str:
        try:
            return self._tree.fingerprint(path)
        except RecordNotFound:
            return ""

    def load(self, checkpoint: Checkpoint | None) -> Staged:
        """Exactly the files that the record names."""
        self._columns.check(self._path, self._context.spark, self._settings)
        key_of(self._key, self._columns)  # Spark's words are known only now
        if checkpoint is None or not checkpoint.folder:
            return Staged("", self._without_rows())
        saved = self._known(checkpoint)
        return self._staged(checkpoint.folder, [file.name for file in saved.files])

    def _known(self, checkpoint: Checkpoint) -> Saved:
        if checkpoint.folder not in self._saved:
            self._saved[checkpoint.folder] = self.records.find(checkpoint)
        return self._saved[checkpoint.folder]

    def stage(self, window_id: int, frame: Frame) -> Staged:
        """Write, and say how it is read."""
        if self._context.spark is not None:
            self._columns.check_session(self._path, cast("Any", frame))
        self._make_ready()
        written = self._staging.write(frame, window_id)
        if not written.rows:
            self._staging.drop(written)
            return Staged("", self._without_rows())
        folder = layout.join_path(self._context.log_id, STATES, written.folder)
        self._written[folder] = written
        try:
            # Not only when it is saved: the next window is made of what is seen of this one.
            return self._staged(folder, self._staging.seen(written, window_id))
        except BaseException:
            self._staging.drop(written)
            raise

    def _without_rows(self) -> Any:
        if self._empty is None:
            self._empty = self._columns.empty(self._context.spark)
        return self._empty

    def _make_ready(self) -> None:
        """Once a run, before anything is written."""
        if not self._ready:
            for folder in (self._path, self._places.staging, self._places.staged()):
                self._tree.make(folder)
            self._ready = True

    def _staged(self, folder: str, names: list[str]) -> Staged:
        files = [layout.join_path(self._path, folder, name) for name in names]
        spark = self._context.spark
        if spark is None:
            return Staged(folder, self._columns.cast(_table(self._tree, files)))
        schema = self._without_rows().schema
        reader = spark.read.schema(schema).options(**_READING)
        return Staged(folder, reader.parquet(*(_as_it_is(self._tree.spark_path(f)) for f in files)))

    def save(self, window_id: int, digest: str, staged: Staged) -> Checkpoint:
        """Durable, read back, recorded; of a state that was saved before, only recorded."""
        self._make_ready()
        self._named.add(staged.folder)
        files: tuple[SavedFile, ...] = ()
        rows = 0
        if staged.folder in self._saved:
            before = self._saved[staged.folder]
            files, rows = before.files, before.checkpoint.rows
        elif staged.folder:
            # What the frame reads stays, a file without rows too.
            written = self._written[staged.folder]
            if not self._staging.is_there(written):
                evidence = f"it has removed {layout.join_path(self._path, staged.folder)}"
                raise Fenced(pipeline=self._context.pipeline, evidence=evidence)
            settled = self._staging.settle(written, window_id, keep_empty=True)
            rows = settled.rows
            files = tuple(
                SavedFile(file.name, file.bytes, file.rows or 0, file.fingerprint)
                for file in settled.files
            )
        columns = self._columns.recorded(self._context.spark) or {}
        context, checkpoint = self._context, Checkpoint(window_id, 0, digest, staged.folder, rows)
        made = Saved(
            checkpoint, context.pipeline, context.log_id, context.run_id, columns, files, self._key
        )
        saved = self.records.create(made)
        self._saved[staged.folder] = saved
        logger.debug("Saved the state after window %d in %s: rows=%d", window_id, self._path, rows)
        return saved.checkpoint

    def drop(self, staged: Staged) -> None:
        """Remove its folder."""
        written = self._written.pop(staged.folder, None)
        if written is not None:
            self._staging.drop(written)

    def let_go(self, floor: int) -> None:
        """Records, then folders."""
        self.records.let_go(floor)
        folders = {saved.checkpoint.folder for saved in self.records.all()}
        self._staging.sweep(floor, [folder.rpartition("/")[2] for folder in folders])
        self._saved = {f: saved for f, saved in self._saved.items() if f in folders}
        self._written = {f: one for f, one in self._written.items() if self._may_be(f, floor)}

    def _may_be(self, folder: str, floor: int) -> bool:
        """May this state of this run still be there?"""
        window_id = staged_window(folder.rpartition("/")[2])
        return folder in self._saved or (window_id is not None and window_id >= floor)

    def hand_on(self, checkpoint: Checkpoint, log_id: str, window_id: int, digest: str) -> None:
        """A record of the other log that names the same files."""
        saved = self._known(checkpoint)
        handed = replace(checkpoint, window_id=window_id, digest=digest, attempt=0)
        run_id = self._context.run_id
        made = replace(saved, checkpoint=handed, log_id=log_id, run_id=run_id)
        self._records_of(log_id).create(made)

    def close(self) -> None:
        """Release connections. What this run staged and no record names is of no use to anyone: a
        pipeline that fails and is started again and again would fill the disk."""
        for folder, written in self._written.items():
            if folder not in self._named:
                with suppress(Exception):
                    self._staging.drop(written)
        self._written.clear()
        self._storage.close()


def _as_it_is(path: str) -> str:
    """A path in which Spark's reader takes no sign for a pattern."""
    return re.sub(r"([\\{}\[\]*?])", r"\\\1", path)


def _table(tree: Tree, files: list[str]) -> pyarrow.Table:
    """The rows of Parquet files, in the order of their names."""
    import pyarrow
    import pyarrow.parquet

    tables = []
    for path in files:
        with tree.open(path) as stream:
            tables.append(pyarrow.parquet.read_table(stream))
    return pyarrow.concat_tables(tables)


# ----------------------------------------------------------------------------
# FileState: the state of a pipeline as Parquet files, on this machine or on HDFS.


class FileState(StateStore):
    """Keeps the state of a pipeline as Parquet files: `Pipeline(…, state=FileState("state/totals",
    schema="word string, n long", key=["word"]))`.

    Spark's tasks write the state after each window, so it may be larger than the driver's memory;
    after every `checkpoint_every` windows it is made durable, read back byte by byte (on HDFS by
    its checksums), and named by a record. Each log has its states in a folder of its own below
    `path`, so pipelines may share one.

    `path` is a folder of this machine, or of a file system that driver and executors have mounted;
    or `hdfs://namenode:8020/state` as Spark sees it, and `storage` where the driver looks,
    `webhdfs://namenode:9870`, or an HdfsTree, or any other `file_sink.tree.Tree`. `schema` are the
    columns, as Spark's DDL ("word string, n long") or as a pyarrow.Schema, which a pipeline without
    Spark needs. `key` are those of them that tell rows apart in `state.change`. `compression` is
    Parquet's codec. Raises BadArgument for everything else. Creates nothing until the first window
    with a row."""

    _files: StateFiles | None = None

    def __init__(
        self,
        path: str | PathLike[str],
        *,
        schema: str | pyarrow.Schema,
        key: str | Sequence[str] | None = None,
        compression: str | None = None,
        storage: Tree | str | None = None,
    ) -> None:
        self._path, self._tree = tree_of(path, storage)
        self._columns = Columns(schema)
        self.key = key_of(key, self._columns)
        self._settings = self._columns.settings(compression)

    def __repr__(self) -> str:
        return f"FileState({self._path!r})"

    def describe(self) -> str:
        """The folder, in full."""
        return self._tree.place(self._path)

    def folders(self) -> Sequence[str]:
        """The folder that is its own: an absolute path; on HDFS a URL as that of a log."""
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
        """Each with the size and fingerprint of all its files."""
        return self._opened().checkpoints()

    def present(self) -> set[tuple[int, int]]:
        """By their names."""
        return self._opened().records.present()

    def load(self, checkpoint: Checkpoint | None) -> Staged:
        """A frame that reads exactly the checkpoint's files."""
        return self._opened().load(checkpoint)

    def stage(self, window_id: int, frame: Frame) -> Staged:
        """Files in a folder of their own."""
        return self._opened().stage(window_id, frame)

    def save(self, window_id: int, digest: str, staged: Staged) -> Checkpoint:
        """Sync, count, read back; then the record. CountsDiffer where executors wrote what the
        driver does not see."""
        return self._opened().save(window_id, digest, staged)

    def drop(self, staged: Staged) -> None:
        """Its files go."""
        self._opened().drop(staged)

    def let_go(self, floor: int) -> None:
        """As the contract says."""
        self._opened().let_go(floor)

    def hand_on(self, checkpoint: Checkpoint, log_id: str, window_id: int, digest: str) -> None:
        """The files stay where they are, in the other log's folder: remove none of that."""
        self._opened().hand_on(checkpoint, log_id, window_id, digest)

    def close(self) -> None:
        """Release the file system. What was staged and not saved is swept by a later run."""
        files, self._files = self._files, None
        if files is not None:
            files.close()
        self._tree.close()

    def _opened(self) -> StateFiles:
        assert self._files is not None, "open() comes first"
        return self._files
