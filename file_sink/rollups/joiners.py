"""The file operations of a roll-up: joining files, switching folders and cleaning up."""

from __future__ import annotations

import gzip
import io
import logging
from collections.abc import Callable, Iterable, Sequence
from contextlib import AbstractContextManager, nullcontext, suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, BinaryIO, Protocol
from uuid import uuid4

from file_sink.filesystems.tree import ExchangingTree, walk
from file_sink.layout import folders_of, join_path, parent_of, published_file
from file_sink.settings import FORMATS, LINES, other_lines
from file_sink.writing.writers import misread_in_orc
from windowlog.errors import BadArgument, KitError, RecordExists, RecordNotFound, StorageFailed
from windowlog.rows import parquet
from windowlog.rows.conversion import leaves

if TYPE_CHECKING:
    import pyarrow

    from file_sink.layout import Places
    from file_sink.manifests import Manifest, Rolled
    from file_sink.settings import Settings

logger = logging.getLogger(__name__)


# ----------------------------------------------------------------------------
# Joining files
#
# Spark is not used: the `rollup` command has no session, and a join must not take executors away
# from a run. A file is skipped if joining it would change what readers get.

Opens = Callable[[str], BinaryIO]
"""Opens a file to read from."""

_PIECE_BYTES = 2**20


class NotJoinable(Exception):
    """A file cannot be joined. The message says why."""


@dataclass(frozen=True, slots=True)
class Inspected:
    """A file's row or line count, and a key that must be equal for files that are joined."""

    kind: object
    rows: int


class Joiner(Protocol):
    """Joins files of one format."""

    def inspect(self, path: str) -> Inspected:
        """Return the file's kind and row count, or raise NotJoinable."""

    def join(self, paths: Sequence[str], stream: BinaryIO, check: Callable[[], None]) -> None:
        """Write the rows of these files of one kind, in order. `check` may raise to cancel."""


def cannot_join(settings: Settings) -> str | None:
    """Return why files with these settings cannot be joined, or None if they can."""
    if settings.format == "avro":
        others = ", ".join(name for name in FORMATS if name != "avro")
        return f"avro files cannot be joined without Spark (supported formats: {others})"
    unusual = other_lines(settings)
    if settings.format in LINES and unusual:
        return f"files written with the option {unusual[0]} cannot be joined line by line"
    return None


def check_rollup(settings: Settings, tree: object) -> None:
    """Raise BadArgument if `rollup=` is set but the format or file system rules it out."""
    if settings.rollup is None:
        return
    reason = cannot_join(settings)
    if not isinstance(tree, ExchangingTree):
        reason = "this file system cannot exchange two folders atomically"
    if reason is not None:
        allowed = f"Leave out rollup=, because {reason}"
        raise BadArgument(argument="rollup", value=settings.rollup, allowed=allowed)


def joiner(settings: Settings, opens: Opens) -> Joiner:
    """Return the joiner for settings that `cannot_join` accepts."""
    if settings.format in LINES:
        header = settings.format == "csv" and settings.is_enabled("header")
        return _Lines(opens, LINES[settings.format], header)
    if settings.format == "orc":
        return OrcJoiner(opens)

    return ParquetJoiner(opens)


class _Lines:
    """Joins line-based files by concatenation, which is also valid for gzip members."""

    def __init__(self, opens: Opens, ending: str, header: bool) -> None:
        self._opens = opens
        self._ending = ending
        self._header = header

    def inspect(self, path: str) -> Inspected:
        """Read the header and count the lines."""
        packed = path.endswith(f"{self._ending}.gz")
        if not packed and not path.endswith(self._ending):
            raise NotJoinable("roll-ups do not support their compression")
        if packed and self._header:
            raise NotJoinable("they are compressed and each has a header")
        lines, last = 0, b"\n"
        with self._opens(path) as stream, _unpacked(stream, packed) as text:
            header = text.readline() if self._header else b""
            while piece := text.read(_PIECE_BYTES):
                lines, last = lines + piece.count(b"\n"), piece[-1:]
        if last != b"\n" or header[-1:] not in (b"", b"\n"):
            raise NotJoinable("they do not end with a newline")
        if header.count(b'"') % 2:
            raise NotJoinable("their header has more than one line")
        return Inspected((packed, header), lines)

    def join(self, paths: Sequence[str], stream: BinaryIO, check: Callable[[], None]) -> None:
        """Concatenate the files, keeping only the first header."""
        for path in paths:
            with self._opens(path) as source:
                if self._header and path != paths[0]:
                    source.readline()
                while piece := source.read(_PIECE_BYTES):
                    check()
                    stream.write(piece)


def _unpacked(stream: BinaryIO, packed: bool) -> AbstractContextManager[Any]:
    return gzip.open(stream) if packed else nullcontext(stream)


# ----------------------------------------------------------------------------
# Parquet

# Bytes buffered for one row group. This is about Spark's average, and bounds the memory used.
_PARQUET_PIECE_BYTES = 2**26


class ParquetJoiner:
    """Joins Parquet files into larger row groups, keeping their physical types."""

    def __init__(self, opens: Opens) -> None:
        self._opens = opens
        self._faithful: dict[object, bool] = {}

    def inspect(self, path: str) -> Inspected:
        """Read the footer. Raises NotJoinable if pyarrow would store a column differently."""
        with self._opens(path) as stream:
            file = parquet.opened(stream)
            kind = _kind(file)
            if kind not in self._faithful:
                self._faithful[kind] = _is_faithful(file)
            if not self._faithful[kind]:
                raise NotJoinable("pyarrow would change how their columns are stored")
            return Inspected(kind, int(file.metadata.num_rows))

    def join(self, paths: Sequence[str], stream: BinaryIO, check: Callable[[], None]) -> None:
        """Copy the rows batch by batch."""
        import pyarrow

        with self._opens(paths[0]) as first:
            writer = _writer(parquet.opened(first), stream)
        some: list[Any] = []
        size = 0
        with writer:
            for path in paths:
                with self._opens(path) as source:
                    for piece in parquet.read(parquet.opened(source)):
                        check()
                        some.append(piece)
                        size += piece.nbytes
                        if size > _PARQUET_PIECE_BYTES:
                            writer.write_table(pyarrow.concat_tables(some))
                            some, size = [], 0
            if some:
                writer.write_table(pyarrow.concat_tables(some))


def _kind(file: Any) -> object:
    metadata = file.schema_arrow.metadata or {}
    # The first line contains the object's memory address.
    columns = str(file.schema).partition("\n")[2]
    return columns, tuple(sorted(metadata.items())), _codec(file)


def _codec(file: Any) -> str:
    if not file.metadata.num_row_groups:
        return "none"
    codec = str(file.metadata.row_group(0).column(0).compression).lower()
    return "none" if codec == "uncompressed" else codec


def _writer(file: Any, stream: BinaryIO) -> Any:
    import pyarrow.parquet

    columns = [file.schema.column(at) for at in range(len(file.schema))]
    return pyarrow.parquet.ParquetWriter(
        stream,
        file.schema_arrow,
        compression=_codec(file),
        use_deprecated_int96_timestamps=any(c.physical_type == "INT96" for c in columns),
        store_decimal_as_integer=any(
            c.logical_type.type == "DECIMAL" and c.physical_type.startswith("INT") for c in columns
        ),
    )


def _is_faithful(file: Any) -> bool:
    """Write an empty table to test whether pyarrow reproduces this file's schema."""
    written = io.BytesIO()
    with _writer(file, written) as writer:
        writer.write_table(file.schema_arrow.empty_table())
    return bool(parquet.opened(written).schema.equals(file.schema))


# ----------------------------------------------------------------------------
# ORC


class OrcJoiner:
    """Joins ORC files."""

    def __init__(self, opens: Opens) -> None:
        self._opens = opens

    def inspect(self, path: str) -> Inspected:
        """Read the footer. Raises NotJoinable for timestamp columns and very old dates.

        Spark writes timestamps in its own time zone and pyarrow in UTC, which would shift them.
        """
        import pyarrow.orc
        import pyarrow.types

        with self._opens(path) as stream:
            file = pyarrow.orc.ORCFile(stream)
            if any(map(_has_timestamp, (field.type for field in file.schema))):
                raise NotJoinable("they have timestamp columns, which depend on a time zone in ORC")
            dates = [field.name for field in file.schema if pyarrow.date32() in leaves(field.type)]
            stripes = (file.read_stripe(at, dates) for at in range(file.nstripes))
            if dates and any(map(misread_in_orc, stripes)):
                raise NotJoinable("they have dates before 1582-10-15, which joining would shift")
            return Inspected((str(file.schema), str(file.compression)), int(file.nrows))

    def join(self, paths: Sequence[str], stream: BinaryIO, check: Callable[[], None]) -> None:
        """Copy the rows stripe by stripe."""
        import pyarrow
        import pyarrow.orc

        with self._opens(paths[0]) as first:
            codec = str(pyarrow.orc.ORCFile(first).compression).lower()
        with pyarrow.orc.ORCWriter(stream, compression=codec) as writer:
            for path in paths:
                with self._opens(path) as source:
                    file: Any = pyarrow.orc.ORCFile(source)
                    for stripe in range(file.nstripes):
                        check()
                        writer.write(pyarrow.Table.from_batches([file.read_stripe(stripe)]))


def _has_timestamp(kind: pyarrow.DataType) -> bool:
    import pyarrow.types as types

    return any(map(types.is_timestamp, leaves(kind)))


# ----------------------------------------------------------------------------
# Switching the published folder and its twin
#
#     rolled/NAME/twin      the twin, until a driver claims it
#     rolled/NAME/TOKEN     claimed: the twin before the exchange, the previous folder after it
#     rolled/NAME/void      a twin that must never be exchanged
#
# An exchange is unconditional, and a second one would undo the first. A driver therefore claims the
# folder by renaming it to its own token, and exchanges it only under that name. A paused driver
# finds nothing under its token. The joined files show which folder is the twin; inode numbers would
# not survive a copy of both folders. Like publishing, switching is idempotent.

TWIN = "twin"
VOID = "void"
# Each rival driver that claims the folder at the same moment costs one attempt, without a wait.
_ATTEMPTS = 100
# A listing can miss a name that is being renamed, but not this many times.
_EMPTY_LISTINGS = 3


class Switching:
    """Switches to the twins that manifests name, for one run of one sink.

    `is_past(number)` returns whether any driver has settled that manifest by now. `bring_over` is
    `Sweeping.bring_over`. `own` names the twins that this run built and need not verify.
    """

    def __init__(
        self,
        tree: ExchangingTree,
        places: Places,
        bring_over: Callable[[str], bool],
        is_past: Callable[[int], bool],
    ) -> None:
        self._tree = tree
        self._places = places
        self._bring_over = bring_over
        self._is_past = is_past
        self._token = uuid4().hex
        self.own: set[str] = set()
        # The error that prevented the last exchange, if any.
        self.failure: KitError | None = None

    def settle(self, manifest: Manifest) -> None:
        """Durably exchange the folders, or void the twin if files were added or removed since."""
        rolled = manifest.rolled
        assert rolled is not None, "it is a roll-up"
        self.failure = None
        self._settle(manifest.number, rolled, self._places.rolled(rolled.folder))
        # The driver that exchanged them may have died before syncing. The switch must be durable
        # before the next window is published.
        self._tree.sync(parent_of(self._places.path) or "/")

    def _settle(self, number: int, rolled: Rolled, place: str) -> None:
        empty = 0
        for _ in range(_ATTEMPTS):
            names = [entry.name for entry in self._tree.list(place)]
            if not names:
                empty += 1
                gone = self._tree.kind(place) is None or self._is_past(number)
                if gone or empty == _EMPTY_LISTINGS:
                    return
                continue
            # Another driver may claim it at any moment. If so, try again.
            with suppress(RecordNotFound, RecordExists):
                if VOID not in names:
                    self._claim(rolled, place, names[0])
                self._tree.sync(place)
                return
        raise StorageFailed(
            where=place,
            reason="another process keeps renaming the roll-up's folder",
            remedy="Stop other drivers and `rollup` commands on this folder, then start again.",
        )

    def _claim(self, rolled: Rolled, place: str, name: str) -> None:
        mine = join_path(place, self._token)
        if name != self._token:
            self._tree.rename(join_path(place, name), mine)
        if self._can_be_ready(rolled, mine):
            self._exchange(mine)
        if self._is_twin(rolled, mine):
            self._tree.rename(mine, join_path(place, VOID))
        else:
            self._tree.sync(place)
            self._tree.sync(parent_of(self._places.path) or "/")
            self.failure = None  # the exchange happened, even if it reported an error
            logger.info(
                "Rolled up %d files into %d in %s",
                len(rolled.replaced),
                len(rolled.files),
                self._places.path,
            )
            self._bring_over(mine)

    def _is_twin(self, rolled: Rolled, mine: str) -> bool:
        """Return whether our claim is still the twin. Raises RecordNotFound if we lost it."""
        found = self._tree.kind(join_path(mine, rolled.files[0].name)) is not None
        # Check this last: once another driver has claimed the folder, our name stays gone.
        if self._tree.kind(mine) is None:
            raise RecordNotFound(name=self._token, where=parent_of(mine))
        return found

    def _exchange(self, mine: str) -> None:
        try:
            self._tree.exchange(mine, self._places.path)
        except RecordNotFound:
            raise
        except KitError as error:
            # Readers have all rows either way, so carry on. The caller checks whether it happened.
            self.failure = error

    def _can_be_ready(self, rolled: Rolled, mine: str) -> bool:
        try:
            return self._is_ready(rolled, mine)
        except (RecordNotFound, RecordExists):
            raise
        except KitError as error:
            # Void a twin that cannot be checked, or it could block every start. After a failed
            # sync, the next step raises.
            self.failure = error
            return False

    def _is_ready(self, rolled: Rolled, mine: str) -> bool:
        if not self._fits(rolled, mine):
            return False
        if rolled.folder in self.own:
            return True
        return all(
            self._tree.fingerprint(join_path(mine, file.name)) == file.fingerprint
            for file in rolled.files
        )

    def _fits(self, rolled: Rolled, mine: str) -> bool:
        """Return whether the twin has the rows of exactly the published files."""
        twin = {name for name, _ in walk(self._tree, mine)}
        joined = {file.name for file in rolled.files}
        existing = {name for name, _ in walk(self._tree, self._places.path)}
        return joined <= twin and existing == (twin - joined) | set(rolled.replaced)


# ----------------------------------------------------------------------------
# Cleaning up

# How long a reader may take to list the published folder. DuckDB 1.5 and pyarrow 26 list one folder
# after another and skip those that have vanished. They would silently miss rows if the previous
# folder were emptied, or a second switch came, while they list. The time is measured by the working
# folder's mtime, which survives a restart and needs no record.
LISTING_S = 60.0
_DEBRIS = ".debris"


class Sweeping:
    """Deletes the working folders of roll-ups, but never a foreign file in them."""

    def __init__(self, tree: ExchangingTree, places: Places, layout: str) -> None:
        self._tree = tree
        self._places = places
        self._layout = layout

    def existing(self) -> list[str]:
        """Return the names of all working folders."""
        return [entry.name for entry in self._tree.list(self._places.rolled())]

    def sweep(self, names: Iterable[str]) -> None:
        """Delete these working folders, unless readers may still be listing them.

        Each is renamed first, so that no other driver can switch to a half-deleted twin.
        """
        places = [self._set_aside(name) for name in names]
        debris = [place for place in places if not self._grace_s(place)]
        if not debris or not self._is_durable():
            return
        for place in debris:
            inner = [join_path(place, entry.name) for entry in self._tree.list(place)]
            if all(map(self.bring_over, inner)):
                self._tree.remove(place)

    def grace_s(self) -> float:
        """Return the seconds for which readers may still be listing a previous folder."""
        return max(
            (self._grace_s(self._places.rolled(name)) for name in self.existing()), default=0.0
        )

    def _grace_s(self, place: str) -> float:
        shown = any(entry.name not in (TWIN, VOID) for entry in self._tree.list(place))
        age_s = self._tree.age_s(place)
        # A time far in the future means that a clock was changed.
        if not shown or age_s is None or not -LISTING_S < age_s < LISTING_S:
            return 0.0
        return LISTING_S - max(age_s, 0.0)

    def _set_aside(self, name: str) -> str:
        place = self._places.rolled(name)
        if name.endswith(_DEBRIS):
            return place
        with suppress(RecordNotFound, RecordExists):
            self._tree.rename(place, f"{place}{_DEBRIS}")
        return f"{place}{_DEBRIS}"

    def _is_durable(self) -> bool:
        """Sync earlier switches, and return whether that worked.

        Their driver may have died before syncing. A power cut would then bring back the previous
        folder after we have emptied it.
        """
        try:
            self._tree.sync(parent_of(self._places.path) or "/")
            self._tree.sync(self._places.rolled())
        except KitError:
            return False
        return True

    def bring_over(self, folder: str) -> bool:
        """Move foreign files that arrived during the switch into the new published folder.

        Return False if one had to stay, because its name is taken or it cannot be moved.
        """
        try:
            return self._bring_over(folder)
        except KitError:
            return False

    def _bring_over(self, folder: str) -> bool:
        foreign = [
            path
            for path, _ in walk(self._tree, folder)
            if published_file(self._layout, path) is None
        ]
        if not foreign or self._tree.kind(self._places.path) != "folder":
            return not foreign
        moved, stayed = [], False
        for path in foreign:
            target = join_path(self._places.path, path)
            try:
                self._tree.make(parent_of(target), durable=False)
                self._tree.rename(join_path(folder, path), target)
                moved.append(path)
            except RecordExists:
                stayed = True
            except RecordNotFound:
                continue  # another driver has moved it
        for below in folders_of(moved):
            self._tree.sync(join_path(self._places.path, below))
        return not stayed
