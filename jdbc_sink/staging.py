"""How a window's rows leave Spark: through the driver, or through Parquet files that its tasks
write.
"""

from __future__ import annotations

import hashlib
import json
import shutil
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeAlias
from uuid import uuid4

import pyarrow
import pyarrow.parquet as parquet
import pyarrow.types as arrow

from jdbc_sink.errors import SpoolFailed
from windowlog.access import hdfs_in_tasks
from windowlog.access.hdfs_in_tasks import login_of
from windowlog.access.hdfs_path import HdfsPlace
from windowlog.access.spark import register_data_source
from windowlog.access.webhdfs import Refusal, Unanswered, Unavailable, WebHdfs
from windowlog.errors import KitError
from windowlog.storage.hdfs import explain_hdfs_error

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

    from windowlog.contracts import Frame
    from windowlog.window import Window


# ----------------------------------------------------------------------------
# A window's rows as Parquet files: exactly those that the tasks counted, each whole.


@dataclass(frozen=True, slots=True)
class SpoolFile:
    """One file and the number of its rows."""

    path: Path
    rows: int


@dataclass(frozen=True, slots=True)
class Spool:
    """Rows in files, in order. Used like a pyarrow.Table, with a few of its rows in memory.

    `nulls` counts the NULLs of each column that has any."""

    files: tuple[SpoolFile, ...]
    schema: pyarrow.Schema
    nulls: Mapping[str, int] = field(default_factory=dict)

    @property
    def num_rows(self) -> int:
        """How many."""
        return sum(file.rows for file in self.files)

    @property
    def paths(self) -> list[str]:
        """The files' absolute paths."""
        return [str(file.path) for file in self.files]

    def to_batches(
        self, max_chunksize: int = 65_536, columns: Sequence[str] | None = None
    ) -> Iterator[pyarrow.RecordBatch]:
        """All rows, or some of their columns, so many at once. OSError or pyarrow.ArrowInvalid for
        a file that is gone or damaged."""
        for path in self.paths:
            with parquet.ParquetFile(path) as file:
                yield from file.iter_batches(max_chunksize, columns=columns)

    def ends(self, column: str) -> pyarrow.Array | None:
        """The least and the greatest value of each row group of a column of dates, or of times in
        microseconds, as the files' own notes have them. None for other columns, and where a note
        is missing."""
        kind = self.schema.field(column).type
        if not (arrow.is_date32(kind) or (arrow.is_timestamp(kind) and kind.unit == "us")):
            return None
        found: list[int] = []
        for path in self.paths:
            with parquet.ParquetFile(path) as file:
                at = file.schema_arrow.names.index(column)
                if [*file.schema.names][at] != column or len(file.schema.names) != len(self.schema):
                    return None  # a nested column has several in the file, and shifts the others
                for group in range(file.num_row_groups):
                    note = file.metadata.row_group(group).column(at).statistics
                    if note is None or not (note.has_min_max or not note.num_values):
                        return None
                    found += [note.min_raw, note.max_raw] if note.has_min_max else []
        plain = pyarrow.int32() if arrow.is_date32(kind) else pyarrow.int64()
        return pyarrow.array(found, plain).view(kind)

    def parts(self, rows: int) -> list[Spool]:
        """Whole files in groups of at most `rows`, or of one file."""
        groups: list[list[SpoolFile]] = []
        size = rows
        for file in self.files:
            if size + file.rows > rows:
                groups.append([])
                size = 0
            groups[-1].append(file)
            size += file.rows
        return [Spool(tuple(group), self.schema) for group in groups]

    def read(self) -> pyarrow.Table:
        """All rows in memory."""
        return pyarrow.Table.from_batches(self.to_batches(), self.schema)


class Incomplete(Exception):
    """Why a spool is not what its tasks counted, in words."""


def take_files(folder: Path, manifest: str, schema: pyarrow.Schema) -> Spool:
    """The files that the tasks counted; what else is in the folder is debris. Incomplete unless
    each is there, whole, with as many rows of this schema as were counted."""
    try:
        listed = json.loads((folder / manifest).read_text(encoding="utf-8"))
    except FileNotFoundError as error:
        raise Incomplete("the list of its files is missing") from error
    nulls: dict[str, int] = {}
    for file in listed:
        _check(folder / file["name"], file["rows"], schema)
        for column, count in file["nulls"].items():
            nulls[column] = nulls.get(column, 0) + count
    files = tuple(SpoolFile(folder / file["name"], file["rows"]) for file in listed)
    return Spool(files, schema, nulls)


def _check(path: Path, rows: int, schema: pyarrow.Schema) -> None:
    try:
        with parquet.ParquetFile(path) as file:
            found, columns = file.metadata.num_rows, file.schema_arrow
    except (OSError, pyarrow.ArrowException) as error:
        raise Incomplete(f"{path.name} cannot be read: {error}") from error
    if found != rows:
        raise Incomplete(f"{path.name} has {found} rows, but {rows} were counted")
    if not columns.equals(schema):
        raise Incomplete(f"{path.name} has other columns: {columns}")


# ----------------------------------------------------------------------------
# Where spools are, and when they go.
#
# `PLACE/SINK/LOG.WINDOW.TOKEN/` belongs to one attempt of one driver at one window; SINK is a
# digest of all that makes a ledger's row. What a killed driver left goes once its window is held:
# until then it may be a living rival's, who could still hold it; afterwards the ledger refuses that
# window for ever.

_DIGEST_DIGITS = 16
# In the system's own folder for such, and readable for nobody else.
_TEMPORARY = "windowed-spool-"


class SpoolFolders:
    """Spool folders of one sink. `place` None: a temporary folder, made when it is first needed.
    `owner` is all that tells the sink from others that use the same place."""

    def __init__(self, place: Path | None, owner: Sequence[str]) -> None:
        self._temporary = place is None
        self._place = place
        self.name = folder_name(owner)
        self._own: list[Path] = []

    @property
    def place(self) -> str:
        """Where they are, for messages."""
        return "a temporary folder" if self._place is None else str(self._place.absolute())

    def make(self, log_id: str, window_id: int) -> Path:
        """A new folder, absolute. OSError if it cannot be made."""
        if self._place is None or (self._temporary and not self._place.is_dir()):
            self._place = Path(tempfile.mkdtemp(prefix=_TEMPORARY))
        folder = self._place.absolute() / self.name / f"{log_id}.{window_id}.{uuid4().hex}"
        # Never a temporary place: made anew, others could read in it.
        folder.parent.mkdir(parents=not self._temporary, exist_ok=True)
        folder.mkdir()
        self._own.append(folder)
        return folder

    def drop(self) -> bool:
        """Remove this sink's own folders: were there any?"""
        own, self._own = self._own, []
        for folder in own:
            _remove(folder)
        return bool(own)

    def sweep(self, log_id: str, held: int) -> None:
        """Remove what others left of windows up to `held`, which the ledger of log `log_id` holds,
        and of other logs: nobody can hold those any more."""
        for place in self._places():
            for folder in (place / self.name).glob("*.*.*"):
                log, window, _ = folder.name.rsplit(".", 2)
                if log != log_id or (window.isdecimal() and int(window) <= held):
                    _remove(folder)
                    self._leave(place)

    def _places(self) -> list[Path]:
        """Where others may have left folders of this sink: each driver had a temporary one of its
        own."""
        if self._temporary:
            return list(Path(tempfile.gettempdir()).glob(f"{_TEMPORARY}*"))
        return [] if self._place is None else [self._place.absolute()]

    def _leave(self, place: Path) -> None:
        """Remove a temporary place in which nothing is left."""
        if self._temporary and place != self._place:
            with suppress(OSError):
                (place / self.name).rmdir()
                place.rmdir()

    def close(self) -> None:
        """Remove this sink's own folders, and their parents if nothing else is in them."""
        self.drop()
        if self._place is None:
            return
        with suppress(OSError):
            (self._place / self.name).rmdir()
            self._place.rmdir()
        if self._temporary:
            self._place = None


def folder_name(owner: Sequence[str]) -> str:
    """The name of a sink's folder."""
    words = json.dumps(list(owner)).encode()
    return hashlib.sha256(words).hexdigest()[:_DIGEST_DIGITS]


def database_file(database: str | None) -> Path | None:
    """The absolute path of a database file, None if there is none."""
    if not database or ":" in database.partition("/")[0]:
        return None  # in memory, a service, or a URI
    return Path(database).absolute()


def folder_beside(database: str | None) -> Path | None:
    """The default place: beside a database file, None if there is none."""
    path = database_file(database)
    return None if path is None else path.with_name(f"{path.name}.spool")


def example_file(place: Path) -> Path:
    """Such a path as a file of a spool has."""
    return place.absolute() / "sink" / "log.1.attempt" / "rows.parquet"


def _remove(folder: Path) -> None:
    # A task that outlives its driver may write into it just now: what stays is swept later.
    shutil.rmtree(folder, ignore_errors=True)


# ----------------------------------------------------------------------------
# Spools on HDFS: tasks write a window's files there, the driver copies those that they counted to
# its own disk, one piece after the other, and takes them from there as from any spool.
#
# Folders are named as on a disk, and go at the same times.

# What the driver holds of a file at once.
_PIECE_BYTES = 4 * 2**20
_MISSING = "FileNotFoundException"


@dataclass(frozen=True, slots=True)
class HdfsSpool:
    """The folder of one attempt at a window. `login` is what tasks reach it with."""

    folder: str
    # It may hold a token.
    login: dict[str, Any] = field(repr=False)
    spools: HdfsSpools

    def fetch(self, target: Path, manifest: str) -> None:
        """Copy the list of files, and exactly the files in it, into a folder of this machine.
        Incomplete where one is not there; StorageFailed."""
        self.spools.copy(f"{self.folder}/{manifest}", target / manifest)
        for file in json.loads((target / manifest).read_text(encoding="utf-8")):
            self.spools.copy(f"{self.folder}/{file['name']}", target / file["name"])


class HdfsSpools:
    """The folders of one sink in `place`; `owner` as of `Folders`. StorageUnsuitable where the
    package hdfs is not installed; its verbs StorageFailed and StorageUnsuitable as HdfsStorage's
    do."""

    def __init__(self, place: HdfsPlace, owner: Sequence[str]) -> None:
        self._place = place
        self._web = WebHdfs(place)
        self._root = f"{place.path}/{folder_name(owner)}"
        self._own: list[str] = []

    @property
    def place(self) -> str:
        """Where they are, for messages."""
        return self._place.text

    @property
    def example(self) -> str:
        """The URL that a file of a spool has."""
        return f"{self._place.text.rstrip('/')}/sink/log.1.attempt/rows.parquet"

    def make(self, log_id: str, window_id: int) -> HdfsSpool:
        """A new folder."""
        folder = f"{self._root}/{log_id}.{window_id}.{uuid4().hex}"
        with self._asking("making a folder for a window"):
            self._web.ask("MKDIRS", folder)
        self._own.append(folder)
        return HdfsSpool(folder, login_of(self._place), self)

    def copy(self, path: str, target: Path) -> None:
        """One file, in pieces. Incomplete if it is not there."""
        name = path.rpartition("/")[2]
        with self._asking(f"reading {name}"):
            status = self._web.status(path)
            if status is None:
                raise Incomplete(f"{name} is missing")
            with target.open("xb") as stream:
                for offset in range(0, status["length"], _PIECE_BYTES):
                    stream.write(self._web.read(path, offset, _PIECE_BYTES))

    def drop(self) -> None:
        """Remove this sink's own folders. What cannot be removed now is swept later."""
        own, self._own = self._own, []
        for folder in own:
            self._remove(folder)

    def sweep(self, log_id: str, held: int) -> None:
        """As `Folders.sweep`."""
        with suppress(Refusal, Unavailable, Unanswered):
            found = self._web.ask("LISTSTATUS", self._root)["FileStatuses"]["FileStatus"]
            for each in found:
                log, _, rest = each["pathSuffix"].partition(".")
                window = rest.partition(".")[0]
                if log != log_id or (window.isdecimal() and int(window) <= held):
                    self._remove(f"{self._root}/{each['pathSuffix']}")

    def close(self) -> None:
        """Remove this sink's own folders; let go of connections."""
        if self._own:
            self.drop()
        self._web.close()

    def _remove(self, folder: str) -> None:
        with suppress(Refusal, Unavailable, Unanswered):
            self._web.ask("DELETE", folder, recursive="true")

    @contextmanager
    def _asking(self, doing: str) -> Iterator[None]:
        try:
            yield
        except (Refusal, Unavailable, Unanswered) as outcome:
            raise explain_hdfs_error(outcome, self.place, doing) from None


# ----------------------------------------------------------------------------
# The Spark job that writes a frame into a spool. DataFrame API only, so Spark Connect too.

MANIFEST = "counted.json"


def save_frame(
    frame: DataFrame,
    folder: Path,
    schema: pyarrow.Schema,
    rows_per_file: int,
    remote: HdfsSpool | None = None,
) -> Spool:
    """Run the frame, its rows into files of at most so many rows in `folder`; with `remote` the
    tasks write there, and the driver brings the files into `folder`. Incomplete if the driver does
    not find what the tasks counted; Spark's own errors pass."""
    from jdbc_sink import staging_tasks

    kind = (
        staging_tasks.SpoolSource if remote is None else staging_tasks.source_on_hdfs(remote.login)
    )
    name = _known(frame.sparkSession, kind)
    where = str(folder) if remote is None else remote.folder
    given = staging_tasks.source_options(where, MANIFEST, schema, rows_per_file)
    frame.write.format(name).options(**given).mode("append").save()
    if remote is not None:
        remote.fetch(folder, MANIFEST)
    return take_files(folder, MANIFEST, schema)


def _known(spark: Any, kind: Any) -> str:
    """The name that this session knows the source by."""
    from pyspark.cloudpickle import register_pickle_by_value

    from jdbc_sink import staging_tasks

    for module in (hdfs_in_tasks, staging_tasks):
        register_pickle_by_value(module)  # type: ignore[no-untyped-call]
    return register_data_source(spark, kind)


# ----------------------------------------------------------------------------
# A window's rows, in the driver as a pyarrow.Table or in files as a Spool.

Rows: TypeAlias = "pyarrow.Table | Spool"


def parts_of(rows: Rows, size: int) -> list[Rows]:
    """The rows in parts of at most `size` (a file of a spool is not divided)."""
    if isinstance(rows, Spool):
        return [*rows.parts(size)]
    return [rows.slice(start, size) for start in range(0, rows.num_rows, size)]


def pieces_of(rows: Rows, columns: Sequence[str]) -> Iterator[pyarrow.Table]:
    """Some columns of all rows, one piece in memory at a time."""
    if not isinstance(rows, Spool):
        yield rows.select(columns)
        return
    for some in rows.to_batches(columns=columns):
        yield pyarrow.Table.from_batches([some])


def count_nulls(rows: Rows, column: str) -> int:
    """How many NULLs the column has."""
    return rows.nulls.get(column, 0) if isinstance(rows, Spool) else rows[column].null_count


def as_table(rows: Rows) -> pyarrow.Table:
    """All rows in memory."""
    return rows.read() if isinstance(rows, Spool) else rows


# ----------------------------------------------------------------------------
# How a window's rows leave Spark: through the driver, or through files that its tasks write.

# `auto` spools from here on. Spooling takes longer (2 million rows: 3.3 s against 2.1 s through the
# driver), so it is for memory: as Arrow in the driver, rows take about as much as they had bytes in
# their files, and 128 MiB fit into any driver.
EXECUTORS_FROM_BYTES = 128 * 2**20
# Where only the number is known: rows of a hundred bytes.
EXECUTORS_FROM_RECORDS = EXECUTORS_FROM_BYTES // 100


class Loads:
    """The ways of one sink. `load` is "driver", "executors" or "auto"; `place` where spools are,
    None for a temporary folder; `file` the database's, None if it has none. From a place on HDFS
    files are brought into a temporary folder."""

    def __init__(self, load: str, place: Path | HdfsPlace | None, file: str | None) -> None:
        self._load = load
        self._hdfs = place if isinstance(place, HdfsPlace) else None
        self._remote = None if self._hdfs is None else HdfsSpools(self._hdfs, ())
        self._place = None if isinstance(place, HdfsPlace) else place
        self._file = database_file(file)
        # Two databases in memory are never the same one.
        self._database = uuid4().hex if file is None else str(Path(file).absolute())
        self._folders = SpoolFolders(self._place, ())
        self._sink = ""

    def open(self, owner: Sequence[str], sink: str) -> None:
        """A new run of the sink that all of `owner` names, inside its database."""
        self.close()
        names = self._database, *owner
        self._folders = SpoolFolders(self._place, names)
        self._remote = None if self._hdfs is None else HdfsSpools(self._hdfs, names)
        self._sink = sink

    def fetch(
        self, frame: Frame, schema: pyarrow.Schema, window: Window, rows_per_file: int
    ) -> Rows:
        """The frame's rows. SpoolFailed if they do not arrive in their folder; Spark's own errors
        pass."""
        if isinstance(frame, pyarrow.Table):
            return frame
        if self._load == "driver" or (self._load == "auto" and not is_large(window)):
            return frame.toArrow()
        try:
            return self._spooled(frame, schema, window, rows_per_file)
        except (Incomplete, OSError) as error:
            if isinstance(error, KitError):
                raise
            where = self._folders.place if self._remote is None else self._remote.place
            raise SpoolFailed(
                sink=self._sink, window_id=window.id, place=where, reason=error
            ) from error

    def _spooled(
        self, frame: DataFrame, schema: pyarrow.Schema, window: Window, rows_per_file: int
    ) -> Rows:

        folder = self._folders.make(window.log_id, window.id)
        if self._remote is None:
            return save_frame(frame, folder, schema, rows_per_file)
        there = self._remote.make(window.log_id, window.id)
        try:
            return save_frame(frame, folder, schema, rows_per_file, there)
        finally:
            self._remote.drop()

    def files(self) -> tuple[str, ...]:
        """The database's file and one of a spool: paths, and URLs."""
        spooled: object = None if self._place is None else example_file(self._place)
        spooled = spooled if self._remote is None else self._remote.example
        return tuple(str(path) for path in (self._file, spooled) if path is not None)

    def sweep(self, log_id: str, held: int) -> None:
        """Remove what nobody can hold any more, as the ledger is at window `held`."""
        self._folders.sweep(log_id, held)
        if self._remote is not None:
            self._remote.sweep(log_id, held)

    def drop(self) -> bool:
        """Remove what was staged: was there a spool?"""
        return self._folders.drop()

    def close(self) -> None:
        """Leave nothing behind."""
        self._folders.close()
        if self._remote is not None:
            self._remote.close()


def is_large(window: Window) -> bool:
    """Are the window's plans so large that its rows should not pass through the driver? A size
    that is not known does not count."""
    plans = window.plans.values()
    size_bytes = sum(plan.bytes or 0 for plan in plans)
    records = sum(plan.records or 0 for plan in plans)
    return size_bytes >= EXECUTORS_FROM_BYTES or records >= EXECUTORS_FROM_RECORDS
