"""Drivers that die, and storages that fail or forget: each moment in turn."""

from __future__ import annotations

import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Literal, Self, TypeAlias, TypeVar

from windowed.pipeline import Pipeline
from windowlog.contracts import Storage
from windowlog.errors import KitError, RecordExists, RecordNotFound, StorageFailed
from windowlog.log import WindowLog
from windowlog.records import check_name

if TYPE_CHECKING:
    from pyspark.sql import SparkSession


# ----------------------------------------------------------------------------
# A driver that dies, without a process: `Crash`, and `crash_everywhere`, which tries every moment.

# More moments than any test wants: a pipeline that never comes to rest is a mistake in the test.
MOMENTS_MAX = 100_000
# With Spark a moment takes about a second, and there are a hundred.
TELL_EVERY_S = 3.0

# What a driver does that somebody else could see, or that decides what it does next.
STORAGE_VERBS = ("read", "create", "list", "rename", "delete", "sync")
INPUT_METHODS = ("open", "bounds", "plan", "read", "verify", "committed", "close")
STATE_METHODS = (
    "open",
    "checkpoints",
    "present",
    "load",
    "stage",
    "save",
    "drop",
    "let_go",
    "hand_on",
    "close",
)
SINK_METHODS = ("open", "held", "target", "adopt", "prepare", "stage", "hold", "committed", "close")


class Crash(BaseException):
    """The driver dies here. Not an Exception: nothing in a pipeline may catch it and go on."""


class Fuse:
    """Counts what a driver does and lets it die before or after the moment `at`; dead, it does
    nothing more."""

    def __init__(self, at: int | None = None, *, after: bool = False) -> None:
        self.at = at
        self.after = after
        self.count = 0
        self.dead = False
        self.where = ""

    def call(self, name: str, action: Callable[[], Any]) -> Any:
        """Do it, unless the driver is dead; die before or after it, if this is the moment."""
        if self.dead:
            raise Crash(f"dead since {self.where}")
        self.count += 1
        fatal = self.count == self.at
        if fatal and not self.after:
            self._die(f"before {name}")
        result = action()
        if fatal:
            self._die(f"after {name}")
        return result

    def _die(self, where: str) -> None:
        self.dead, self.where = True, where
        raise Crash(where)


class Seam:
    """Stands in front of a storage, an input or a sink, and passes every call through a fuse."""

    def __new__(cls, inner: Any, *_: Any) -> Self:
        """An instance whose class has the members of `inner`: since Python 3.12 a protocol looks
        for them there, and not at `__getattr__`."""
        members = {name: _member(name) for name in dir(inner) if not name.startswith("_")}
        return super().__new__(type(cls.__name__, (cls,), members))

    def __init__(self, inner: Any, name: str, methods: tuple[str, ...], fuse: Fuse) -> None:
        self._inner = inner
        self._name = name
        self._methods = methods
        self._fuse = fuse

    def __getattr__(self, attribute: str) -> Any:
        value = getattr(self._inner, attribute)
        if attribute == "within":
            return lambda folder: Seam(
                value(folder), f"{self._name}/{folder}", self._methods, self._fuse
            )
        if attribute not in self._methods:
            return value

        def through(*arguments: Any, **keywords: Any) -> Any:
            name = f"{self._name}.{attribute}"
            return self._fuse.call(name, lambda: value(*arguments, **keywords))

        return through


def _member(name: str) -> property:
    return property(lambda seam: seam.__getattr__(name))


def crash_everywhere(
    build: Callable[[], Pipeline],
    check: Callable[[Pipeline], None],
    *,
    spark: SparkSession | None = None,
    tell: Callable[[str], None] | None = None,
) -> int:
    """Kill a pipeline before and after everything it does, restart it, and check what it left. How
    many moments.

    `build` makes the pipeline and its whole world anew (a new folder or `WindowLog.in_memory()`, a
    new database); `check` is called after the restarted pipeline has drained, and asserts: first
    once after a run that nobody disturbed. A failed check names the moment. `tell` gets a line now
    and then; by default it is printed on standard error, if that is a terminal.
    """
    moments, total = 0, 2 * _undisturbed(build, check, spark)
    tell_s = time.monotonic()
    for after in (False, True):
        for at in range(1, MOMENTS_MAX):
            pipeline, fuse = build(), Fuse(at, after=after)
            try:
                fused(pipeline, fuse).run(spark, progress=False)
            except Crash:
                _restart(pipeline, spark, f"the driver died {fuse.where} (moment {at})", at)
            if not fuse.dead:
                break
            moments += 1
            _check(check, pipeline, f"the driver died {fuse.where} (moment {at})")
            if time.monotonic() - tell_s >= TELL_EVERY_S:
                tell_s = time.monotonic()
                (tell or _tell_terminal)(f"crash_everywhere: {moments} of about {total} moments")
    return moments


def _undisturbed(
    build: Callable[[], Pipeline], check: Callable[[Pipeline], None], spark: SparkSession | None
) -> int:
    """How many moments there are: a check that fails here already says nothing about crashes."""
    pipeline, fuse = build(), Fuse()
    try:
        fused(pipeline, fuse).run(spark, progress=False)
    except Crash:
        pipeline.run(spark, progress=False)
    _check(check, pipeline, "no driver died: the check fails even without a crash")
    return fuse.count


def _restart(pipeline: Pipeline, spark: SparkSession | None, note: str, at: int) -> None:
    try:
        pipeline.run(spark, progress=False)
    except Exception as failure:
        failure.add_note(note)
        if at == 1:
            failure.add_note(
                "Make sure that build() creates a new log and new databases each time."
            )
        raise


def _check(check: Callable[[Pipeline], None], pipeline: Pipeline, note: str) -> None:
    try:
        check(pipeline)
    except AssertionError as failure:
        failure.add_note(note)
        raise


def _tell_terminal(line: str) -> None:
    if sys.stderr.isatty():
        sys.stderr.write(f"{line}\n")
        sys.stderr.flush()


def fused(pipeline: Pipeline, fuse: Fuse) -> Pipeline:
    """The same pipeline over the same world, with a fuse in everything it does."""
    state = pipeline.state
    return Pipeline(
        pipeline.name,
        inputs={n: Seam(i, n, INPUT_METHODS, fuse) for n, i in pipeline.inputs.items()},
        sinks={n: Seam(s, n, SINK_METHODS, fuse) for n, s in pipeline.sinks.items()},
        log=WindowLog(Seam(pipeline.log.storage, "log", STORAGE_VERBS, fuse)),
        transform=pipeline.transform,
        state=Seam(state, "state", STATE_METHODS, fuse) if state is not None else None,
        checkpoint_every=pipeline.checkpoint_every if state is not None else None,
        keep=pipeline.keep,
    )


# ----------------------------------------------------------------------------
# FaultyStorage: a storage in which one operation goes wrong; `every_fault` lets each in turn.
#
#     for fault in every_fault():
#         place = MemoryStorage()
#         with fault.suffered():
#             work(fault.over(place))
#         work(place)         # a new start
#         check(place)
#
# The first pass fails the first operation, the next one the second …, until a pass needs no fault.
# Each is tried as an error and as a crash, before and after the operation took effect (a lost
# reply), and midway if asked for.

Moment: TypeAlias = Literal["before", "midway", "after"]
_Result = TypeVar("_Result")

# More operations than any test wants: work that never comes to rest is a mistake in the test.
OPERATIONS_MAX = 100_000


@dataclass
class Fault:
    """The fault of operation `number`, counted from 1 over all verbs and sub-folders it is over.

    `moment`: before the operation takes effect, after it, or midway: visible and not yet durable,
    on a storage that knows this state (ForgetfulStorage; elsewhere it is after). `crash`: the
    driver dies, and its storage does nothing more; else StorageFailed, once. `struck` says what it
    hit.
    """

    number: int
    moment: Moment = "before"
    crash: bool = False
    struck: str | None = None
    _count: int = field(default=0, repr=False)
    _used: bool = field(default=False, repr=False)

    def over(self, storage: Storage) -> FaultyStorage:
        """The storage with this fault in it. Over several storages operations count together."""
        self._used = True
        return FaultyStorage(storage, self)

    @contextmanager
    def suffered(self) -> Iterator[None]:
        """Let pass what the fault brings about: a crash, or an error of the kit after it struck."""
        try:
            yield
        except (Crash, KitError):
            if self.struck is None:
                raise

    def meet(self, name: str, whole: Callable[[], _Result], half: Callable[[], object]) -> _Result:
        """Do `whole` under this fault; `half` in its place where it strikes midway."""
        if self.crash and self.struck is not None:
            raise Crash(f"dead since {self.struck}")
        self._count += 1
        if self._count != self.number:
            return whole()
        if self.moment == "midway":
            half()
        elif self.moment == "after":
            whole()
        self.struck = f"{self.moment} operation {self.number}, {name}"
        if self.crash:
            raise Crash(self.struck)
        remedy = "A test injected this fault."
        raise StorageFailed(where=name, reason=f"a fault {self.struck}", remedy=remedy)


def every_fault(*moments: Moment) -> Iterator[Fault]:
    """Faults of operation 1, 2, 3 …, as errors and as crashes, until one strikes nothing.

    Each is to be used `over` a storage. `moments` are "before" and "after" unless given.
    """
    for crash in (False, True):
        for moment in moments or ("before", "after"):
            for number in range(1, OPERATIONS_MAX):
                fault = Fault(number, moment, crash)
                yield fault
                assert fault._used, "use fault.over(storage): without it nothing is tested"
                if fault.struck is None:
                    break


class FaultyStorage:
    """Any storage, with a fault in it. Obeys `Storage` but for the fault.

    Counted are read, create, list, rename, delete and sync, in sub-folders too.
    """

    def __init__(self, inner: Storage, fault: Fault) -> None:
        self._inner = inner
        self._half: Storage = getattr(inner, "halfway", inner)
        self._fault = fault

    def read(self, name: str) -> bytes:
        """As the storage inside, or the fault."""
        return self._meet(f"read {name}", lambda storage: storage.read(name))

    def create(self, name: str, data: bytes) -> None:
        """As the storage inside, or the fault."""
        self._meet(f"create {name}", lambda storage: storage.create(name, data))

    def list(self) -> list[str]:
        """As the storage inside, or the fault."""
        return self._meet("list", lambda storage: storage.list())

    def rename(self, source: str, target: str) -> None:
        """As the storage inside, or the fault."""
        self._meet(f"rename {source} {target}", lambda storage: storage.rename(source, target))

    def delete(self, name: str, *, durable: bool = True) -> None:
        """As the storage inside, or the fault."""
        self._meet(f"delete {name}", lambda storage: storage.delete(name, durable=durable))

    def sync(self, name: str | None = None) -> None:
        """As the storage inside, or the fault."""
        self._meet(f"sync {name or ''}".strip(), lambda storage: storage.sync(name))

    def within(self, folder: str) -> FaultyStorage:
        """The sub-folder, under the same fault."""
        return FaultyStorage(self._inner.within(folder), self._fault)

    def describe(self) -> str:
        """As the storage inside."""
        return self._inner.describe()

    def close(self) -> None:
        """As the storage inside: a release is no operation."""
        self._inner.close()

    def _meet(self, what: str, verb: Callable[[Storage], _Result]) -> _Result:
        name = f"{what} in {self._inner.describe()}"
        return self._fault.meet(name, lambda: verb(self._inner), lambda: verb(self._half))


# ----------------------------------------------------------------------------
# ForgetfulStorage: what was not made durable is lost in a power cut, as on a real disk.
#
# Each record has a history: the states it had since it was last durable. A verb that returns leaves
# one state, its own; `delete(durable=False)` and an interrupted verb add one; `sync` keeps only the
# last. A power cut chooses one of the states: any of them may be what the disk had.

History: TypeAlias = Sequence[bytes | None]
"""The states a record may come back in, oldest first; None: it is not there."""

_States: TypeAlias = "list[bytes | None]"


def oldest(path: str, history: History) -> bytes | None:
    """What a power cut leaves at worst: everything not durable is lost."""
    return history[0]


class ForgetfulStorage:
    """Records in memory that can lose their power. Obeys `Storage` as strictly as its words allow.

    Stricter than a file system: a verb makes nothing durable but its own record; only `sync()`
    makes durable what others left in this folder. `halfway` is the same place, seen by a driver
    that dies in the middle of each verb.
    """

    def __init__(self) -> None:
        self._folder = "forgetful:"
        self._halfway = False
        self._tree: dict[str, dict[str, _States]] = {}

    def read(self, name: str) -> bytes:
        """All bytes of a record, durable or not. RecordNotFound if there is none."""
        return self._existing(name)

    def create(self, name: str, data: bytes) -> None:
        """Create a record. RecordExists if the name is taken."""
        self._free(name)
        self._become(name, bytes(data))

    def list(self) -> list[str]:
        """Names of the records here, sorted; durable or not."""
        return sorted(name for name, history in self._records().items() if history[-1] is not None)

    def rename(self, source: str, target: str) -> None:
        """Move a record to a free name. Halfway both names are there."""
        data = self._existing(source)
        self._free(target)
        self._become(target, data)
        if not self._halfway:
            self._become(source, None)

    def delete(self, name: str, *, durable: bool = True) -> None:
        """Remove a record. Not durable, or halfway: it may come back."""
        check_name(name)
        if name in self._records():
            self._become(name, None, durable=durable)

    def sync(self, name: str | None = None) -> None:
        """Forget how it was before: of record `name`, or of all records here. Halfway: nothing."""
        if name is not None:
            self._existing(name)
        for each, history in self._records().items():
            if name in (None, each) and not self._halfway:
                del history[:-1]

    def within(self, folder: str) -> ForgetfulStorage:
        """The storage of a sub-folder, on the same disk."""
        check_name(folder, "folder")
        return self._other(f"{self._folder}/{folder}", halfway=self._halfway)

    def describe(self) -> str:
        """`forgetful:` and the sub-folder."""
        return self._folder

    def close(self) -> None:
        """Makes nothing durable."""

    @property
    def halfway(self) -> ForgetfulStorage:
        """The same records; here each verb stops where its effect shows and is not yet durable."""
        return self._other(self._folder, halfway=True)

    def undecided(self) -> dict[str, History]:
        """Path -> history of the records whose fate a power cut would decide, in all folders."""
        return {
            f"{folder}/{name}": tuple(history)
            for folder, records in self._tree.items()
            for name, history in records.items()
            if len(history) > 1
        }

    def power_loss(self, choose: Callable[[str, History], bytes | None] = oldest) -> None:
        """Cut the power, in all folders: `choose(path, history)` says what of each record stays.

        At random: `power_loss(lambda path, history: random_source.choice(history))`.
        """
        for folder, records in self._tree.items():
            for name, history in records.items():
                history[:] = [choose(f"{folder}/{name}", tuple(history))]

    def _other(self, folder: str, *, halfway: bool) -> ForgetfulStorage:
        other = ForgetfulStorage()
        other._folder, other._halfway, other._tree = folder, halfway, self._tree
        return other

    def _records(self) -> dict[str, _States]:
        return self._tree.setdefault(self._folder, {})

    def _existing(self, name: str) -> bytes:
        check_name(name)
        data = self._records().get(name, [None])[-1]
        if data is None:
            raise RecordNotFound(name=name, where=self._folder)
        return data

    def _free(self, name: str) -> None:
        check_name(name)
        if self._records().get(name, [None])[-1] is not None:
            raise RecordExists(name=name, where=self._folder)

    def _become(self, name: str, data: bytes | None, *, durable: bool = True) -> None:
        history = self._records().setdefault(name, [None])
        if data != history[-1]:
            history.append(data)
        if durable and not self._halfway:
            del history[:-1]
