"""Files and folders of a roll-up: joined without Spark, exchanged with the published folder,
cleaned up.
"""

from __future__ import annotations

import gzip
import io
import logging
from collections.abc import Callable, Iterable, Sequence
from contextlib import AbstractContextManager, nullcontext, suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, BinaryIO, Protocol
from uuid import uuid4

from file_sink.layout import folders_of, join_path, parent_of, published_file
from file_sink.settings import FORMATS, LINES, other_lines
from file_sink.tree import ExchangingTree, walk
from windowlog.errors import BadArgument, KitError, RecordExists, RecordNotFound, StorageFailed

if TYPE_CHECKING:
    import pyarrow

    from file_sink.layout import Places
    from file_sink.manifests import Manifest, Rolled
    from file_sink.settings import Settings

logger = logging.getLogger(__name__)


# ----------------------------------------------------------------------------
# Files joined without Spark: pyarrow's Parquet and ORC a piece at a time, lines as bytes.
#
# A file is left as it is where what is joined would not be what a reader had before: `LeftAlone`
# says why.

Opens = Callable[[str], BinaryIO]
"""Opens a file to read from."""

_PIECE_BYTES = 2**20


class LeftAlone(Exception):
    """Why a file is not joined."""


@dataclass(frozen=True, slots=True)
class Inspected:
    """What files must have in common to be joined, and how many rows (of text: lines) this has."""

    kind: object
    rows: int


class Joiner(Protocol):
    """Joins files of one format."""

    def inspect(self, path: str) -> Inspected:
        """What kind of file this is. LeftAlone."""

    def join(self, paths: Sequence[str], stream: BinaryIO, check: Callable[[], None]) -> None:
        """Write the rows of these files, which are of one kind, in this order; `check` is called
        now and then, and may raise."""


def cannot_join(settings: Settings) -> str | None:
    """Why files of this format, with these options, are not joined; None if they are."""
    if settings.format == "avro":
        others = ", ".join(name for name in FORMATS if name != "avro")
        return f"avro files cannot be joined without Spark (supported formats: {others})"
    unusual = other_lines(settings)
    if settings.format in LINES and unusual:
        return f"files written with the option {unusual[0]} cannot be joined line by line"
    return None


def check_rollup(settings: Settings, tree: object) -> None:
    """BadArgument for `rollup` where it cannot be."""
    if settings.rollup is None:
        return
    reason = cannot_join(settings)
    if not isinstance(tree, ExchangingTree):
        reason = "this file system cannot exchange two folders atomically"
    if reason is not None:
        allowed = f"Leave out rollup=, because {reason}"
        raise BadArgument(argument="rollup", value=settings.rollup, allowed=allowed)


def joiner(settings: Settings, opens: Opens) -> Joiner:
    """Who joins files of these settings, for which `cannot_join` has nothing to say."""
    if settings.format in LINES:
        header = settings.format == "csv" and settings.says_true("header")
        return _Lines(opens, LINES[settings.format], header)
    if settings.format == "orc":
        return OrcJoiner(opens)

    return ParquetJoiner(opens)


class _Lines:
    """Text of whole lines, plain or in gzip, whose members may follow each other in one file."""

    def __init__(self, opens: Opens, ending: str, header: bool) -> None:
        self._opens = opens
        self._ending = ending
        self._header = header

    def inspect(self, path: str) -> Inspected:
        """By its lines, and its header."""
        packed = path.endswith(f"{self._ending}.gz")
        if not packed and not path.endswith(self._ending):
            raise LeftAlone("roll-ups do not support their compression")
        if packed and self._header:
            raise LeftAlone("they are compressed and each has a header")
        lines, last = 0, b"\n"
        with self._opens(path) as stream, _unpacked(stream, packed) as text:
            header = text.readline() if self._header else b""
            while piece := text.read(_PIECE_BYTES):
                lines, last = lines + piece.count(b"\n"), piece[-1:]
        if last != b"\n" or header[-1:] not in (b"", b"\n"):
            raise LeftAlone("they do not end with a newline")
        if header.count(b'"') % 2:
            raise LeftAlone("their header has more than one line")
        return Inspected((packed, header), lines)

    def join(self, paths: Sequence[str], stream: BinaryIO, check: Callable[[], None]) -> None:
        """Bytes after bytes."""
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
# Parquet files joined: the same columns, stored as they were, in fewer and larger row groups.

# Rows are written when so many bytes of them are in memory: as large as Spark's own row groups are
# on average, and memory stays bounded.
_PARQUET_PIECE_BYTES = 2**26
# Written as many rows at most at once, whatever they weigh.
_ROWS_AT_ONCE = 2**16


class ParquetJoiner:
    """Obeys `Joiner`."""

    def __init__(self, opens: Opens) -> None:
        self._opens = opens
        self._faithful: dict[object, bool] = {}

    def inspect(self, path: str) -> Inspected:
        """By its footer. LeftAlone where pyarrow would store a column in another way."""
        with self._opens(path) as stream:
            file = _file(stream)
            kind = _kind(file)
            if kind not in self._faithful:
                self._faithful[kind] = _is_faithful(file)
            if not self._faithful[kind]:
                raise LeftAlone("pyarrow would change how their columns are stored")
            return Inspected(kind, int(file.metadata.num_rows))

    def join(self, paths: Sequence[str], stream: BinaryIO, check: Callable[[], None]) -> None:
        """Piece by piece."""
        import pyarrow

        with self._opens(paths[0]) as first:
            writer = _writer(_file(first), stream)
        some: list[Any] = []
        size = 0
        with writer:
            for path in paths:
                with self._opens(path) as source:
                    for piece in _file(source).iter_batches(_ROWS_AT_ONCE):
                        check()
                        some.append(piece)
                        size += piece.nbytes
                        if size > _PARQUET_PIECE_BYTES:
                            writer.write_table(pyarrow.Table.from_batches(some))
                            some, size = [], 0
            if some:
                writer.write_table(pyarrow.Table.from_batches(some))


def _file(stream: BinaryIO) -> Any:
    import pyarrow.parquet

    # Spark's INT96 has years that nanoseconds have not.
    return pyarrow.parquet.ParquetFile(stream, coerce_int96_timestamp_unit="us")


def _kind(file: Any) -> object:
    metadata = file.schema_arrow.metadata or {}
    # Its first line is where the object is in memory.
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
    """Is what pyarrow writes of no rows stored as this file is?"""
    written = io.BytesIO()
    with _writer(file, written) as writer:
        writer.write_table(file.schema_arrow.empty_table())
    return bool(_file(written).schema.equals(file.schema))


# ----------------------------------------------------------------------------
# ORC files joined, stripe by stripe.


class OrcJoiner:
    """Obeys `Joiner`."""

    def __init__(self, opens: Opens) -> None:
        self._opens = opens

    def inspect(self, path: str) -> Inspected:
        """By its footer. LeftAlone for moments: Spark writes them in its own time zone, pyarrow in
        UTC, and readers shift them by what the file says."""
        import pyarrow.orc
        import pyarrow.types

        with self._opens(path) as stream:
            file = pyarrow.orc.ORCFile(stream)
            if any(map(_has_moment, (field.type for field in file.schema))):
                raise LeftAlone("they have timestamp columns, which depend on a time zone in ORC")
            return Inspected((str(file.schema), str(file.compression)), int(file.nrows))

    def join(self, paths: Sequence[str], stream: BinaryIO, check: Callable[[], None]) -> None:
        """Stripe by stripe."""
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


def _has_moment(kind: pyarrow.DataType) -> bool:
    import pyarrow.types as types

    inner = [kind.field(at).type for at in range(kind.num_fields)]
    return types.is_timestamp(kind) or any(map(_has_moment, inner))


# ----------------------------------------------------------------------------
# The switch of a roll-up: the published folder and its twin take each other's place, once.
#
#     rolled/NAME/twin      the twin, until somebody takes it
#     rolled/NAME/TOKEN     taken by this driver, which alone exchanges what has this name: the twin
#                           before, the folder that readers had after
#     rolled/NAME/void      the twin, never to be exchanged
#
# To take it is a rename, from whatever name it has: a driver that was paused then finds nothing
# under its own name, and cannot exchange a second time. Which of both folders it is, the joined
# files tell: only the twin has them. Repeatable, as publishing is.

TWIN = "twin"
VOID = "void"
# Each other driver that takes the folder at the same moment costs one; more is a fault.
_ATTEMPTS = 100
# A listing may miss a name that is changed just then; not so often.
_EMPTY_LOOKS = 3


class Switching:
    """Switches for one run of one sink. `is_past(number)`: has somebody settled this manifest
    meanwhile? `own` are the roll-ups that this run made itself, whose bytes it need not look at.
    `bring_over` as in Sweeping."""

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
        # Why the folders were not exchanged, the last time.
        self.failure: KitError | None = None

    def settle(self, manifest: Manifest) -> None:
        """Exchange the folders, or make sure that they never are; durable. Not exchanged are those
        that no longer fit: a file was taken away meanwhile, or a foreign one came."""
        rolled = manifest.rolled
        assert rolled is not None, "it is a roll-up"
        self.failure = None
        self._settle(manifest.number, rolled, self._places.rolled(rolled.folder))
        # Whoever has exchanged them may have died before this: what is published next must not be
        # durable before.
        self._tree.sync(parent_of(self._places.path) or "/")

    def _settle(self, number: int, rolled: Rolled, place: str) -> None:
        empty = 0
        for _ in range(_ATTEMPTS):
            names = [entry.name for entry in self._tree.list(place)]
            if not names:
                empty += 1
                gone = self._tree.kind(place) is None or self._is_past(number)
                if gone or empty == _EMPTY_LOOKS:
                    return
                continue
            # Another driver may take it at any moment: then once more.
            with suppress(RecordNotFound, RecordExists):
                if VOID not in names:
                    self._take(rolled, place, names[0])
                self._tree.sync(place)
                return
        raise StorageFailed(
            where=place,
            reason="another process keeps renaming the roll-up's folder",
            remedy="Stop other drivers and `rollup` commands on this folder, then start again.",
        )

    def _take(self, rolled: Rolled, place: str, name: str) -> None:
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
            self.failure = None  # it was done, whatever was told
            logger.info(
                "Rolled up %d files into %d in %s",
                len(rolled.replaced),
                len(rolled.files),
                self._places.path,
            )
            self._bring_over(mine)

    def _is_twin(self, rolled: Rolled, mine: str) -> bool:
        """RecordNotFound if another driver has taken it."""
        found = self._tree.kind(join_path(mine, rolled.files[0].name)) is not None
        # Asked last: what was taken once never has this name again.
        if self._tree.kind(mine) is None:
            raise RecordNotFound(name=self._token, where=parent_of(mine))
        return found

    def _exchange(self, mine: str) -> None:
        try:
            self._tree.exchange(mine, self._places.path)
        except RecordNotFound:
            raise
        except KitError as error:
            # A right that was taken meanwhile is no reason to stop: readers have all rows. Whether
            # it was done, the folders tell.
            self.failure = error

    def _can_be_ready(self, rolled: Rolled, mine: str) -> bool:
        try:
            return self._is_ready(rolled, mine)
        except (RecordNotFound, RecordExists):
            raise
        except KitError as error:
            # What cannot be looked at is not exchanged: a start that waited for it would wait for
            # ever. (After a failed sync the next step says so.)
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
        """Do readers have exactly the files whose rows are in the twin?"""
        twin = {name for name, _ in walk(self._tree, mine)}
        joined = {file.name for file in rolled.files}
        there = {name for name, _ in walk(self._tree, self._places.path)}
        return joined <= twin and there == (twin - joined) | set(rolled.replaced)


# ----------------------------------------------------------------------------
# What roll-ups leave beside the published folder goes; foreign files in it do not.

# How long a reader may take to list the published folder. It lists by names, one folder after the
# other, and passes over those that have gone (DuckDB 1.5, pyarrow 26): were the folder that it is
# in emptied under it, or exchanged a second time, it would miss rows, and not know. DuckDB lists
# 100,000 folders in 3 s.
LISTING_S = 60.0
_DEBRIS = ".debris"


class Sweeping:
    """Sweeps for one run of one sink, in the thread whose tree this is."""

    def __init__(self, tree: ExchangingTree, places: Places, layout: str) -> None:
        self._tree = tree
        self._places = places
        self._layout = layout

    def there(self) -> list[str]:
        """The roll-ups that anybody has begun, or finished."""
        return [entry.name for entry in self._tree.list(self._places.rolled())]

    def sweep(self, names: Iterable[str]) -> None:
        """Remove these, but for what readers may still be listing. By a rename first: who still
        builds one, or is about to switch, finds nothing under its name any more, and what is
        removed is never seen by a reader."""
        places = [self._set_aside(name) for name in names]
        debris = [place for place in places if not self._rest_s(place)]
        if not debris or not self._is_durable():
            return
        for place in debris:
            inner = [join_path(place, entry.name) for entry in self._tree.list(place)]
            if all(map(self.bring_over, inner)):
                self._tree.remove(place)

    def rest_s(self) -> float:
        """How long readers may still be listing the folder before; 0 if nobody can be."""
        return max((self._rest_s(self._places.rolled(name)) for name in self.there()), default=0.0)

    def _rest_s(self, place: str) -> float:
        shown = any(entry.name not in (TWIN, VOID) for entry in self._tree.list(place))
        age_s = self._tree.age_s(place)
        # What comes from a time far ahead, tells of a clock that was moved.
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
        """Who switched one of them may have died before that was durable: a power cut would then
        bring back the folder that is removed here, and nothing in it. What cannot be synced, stays
        for a later sweep."""
        try:
            self._tree.sync(parent_of(self._places.path) or "/")
            self._tree.sync(self._places.rolled())
        except KitError:
            return False
        return True

    def bring_over(self, folder: str) -> bool:
        """Foreign files that came in the very moment of the switch, from a folder that readers no
        longer see into the one that they do. False if one had to stay: its name is taken, or it
        cannot be moved."""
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
