"""The components of a pipeline, and how they are closed."""

from __future__ import annotations

import logging
import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Any

from windowed.model.dimensions import with_dimensions
from windowed.model.run_errors import InUse
from windowed_base.contracts import Input, Sink
from windowed_base.contracts.protection import Protection
from windowed_base.messages.caller import calling, words
from windowed_base.messages.errors import PIPELINE, KitError
from windowed_base.messages.words import Words
from windowed_base.retries.retry import RetryPolicy
from windowlog.storage.mirrored import pair_of

if TYPE_CHECKING:
    from windowed_base.contracts import StateStore
    from windowlog.log import WindowLog

logger = logging.getLogger("windowed.components")


class _NoSession:
    def __getattr__(self, name: str) -> Any:
        raise AttributeError(
            f"spark.{name} is not available, because commands have no Spark session."
            " Use the session only in the input's read()."
        )


# Inputs need a session to read rows, and a command reads none.
NO_SESSION: Any = _NoSession()


@dataclass(frozen=True)
class Parts:
    """The components and settings of a pipeline, for the loop and the commands.

    Attributes:
        inputs: The inputs, adapted so that every hook of `Input` can be called. A `Dimension`
            stands in for each one with `dimension=True`.
        sinks: The sinks, adapted likewise. They commit in the order of their names.
        locator: What commands call the pipeline. May be a placeholder; see `located`.
        locator_note: A hint that error messages print below their commands.
        store: The state store, or None.
        deterministic: False if the transform's outputs are recorded before a sink commits them.
        is_copy: True in a run without a transform.
    """

    pipeline: str
    inputs: Mapping[str, Input]
    sinks: Mapping[str, Sink]
    log: WindowLog
    locator: str
    keep: int = 0
    store: StateStore | None = None
    checkpoint_every: int = 1
    retry: RetryPolicy = field(default_factory=RetryPolicy)
    lock: threading.Lock = field(default_factory=threading.Lock, compare=False)
    locator_note: str = ""
    find_locator: Callable[[], tuple[str, str]] | None = field(default=None, compare=False)
    deterministic: bool = True
    is_copy: bool = False
    protection: Protection | None = None
    wide_windows: bool | None = None

    def __post_init__(self) -> None:
        inputs = {name: Input.adapt(source) for name, source in self.inputs.items()}
        object.__setattr__(self, "inputs", with_dimensions(inputs, self.log))
        object.__setattr__(self, "sinks", {n: Sink.adapt(s) for n, s in self.sinks.items()})

    @property
    def records_rows(self) -> bool:
        """Whether the log gets recordings, of outputs or of an input's rows."""
        return not self.deterministic or any(each.is_recorded for each in self.inputs.values())

    def located(self) -> Parts:
        """Return these parts with the locator filled in, if the user gave none.

        The search visits every variable of every module, so it runs only for an error message.
        """
        if self.locator != PIPELINE or self.find_locator is None:
            return self
        locator, note = self.find_locator()
        return replace(self, locator=locator, locator_note=note)

    def begin(self) -> None:
        """Pair a mirrored log's sides and synchronize them, after recovery and before any hold."""
        pair = pair_of(self.log.storage)
        if pair is not None:
            pair.begin()

    def is_mirror_away(self) -> bool:
        """Tell whether the log has a mirror that is currently treated as unreachable."""
        pair = pair_of(self.log.storage)
        return pair is not None and pair.away is not None

    @contextmanager
    def exclusively(self) -> Iterator[None]:
        """Reserve the components or raise InUse, and put the locator into errors and warnings."""
        if not self.lock.acquire(blocking=False):
            raise InUse(pipeline=self.pipeline)
        # A job's transform or listener may run a pipeline.
        own = words() if words().has_commands else Words()
        try:
            with calling(words=own, locator=lambda: self.located().locator):
                yield
        except KitError as error:
            if error.choices or PIPELINE in str(error):
                located = self.located()
                error.call_pipeline(located.locator, located.locator_note)
            raise
        finally:
            self.lock.release()


def close(parts: Parts) -> None:
    """Close all inputs, sinks, the state store and the log, then raise the first error if any."""
    first: Exception | None = None
    for action in _close_methods(parts):
        try:
            action()
        except Exception as error:  # noqa: BLE001 (all are closed before the first error is raised)
            first = first or error
    if first is not None:
        raise first


def close_quietly(parts: Parts) -> None:
    """Close everything without raising, so that an earlier error is not hidden."""
    for action in _close_methods(parts):
        try:
            action()
        except Exception as error:  # noqa: BLE001 (it must not hide the original failure)
            logger.warning("%s: ignored %s while closing", parts.pipeline, error_name(error))


def error_name(error: BaseException) -> str:
    """Return an error's class and code for logging. Its message may quote rows or secrets."""
    name = type(error).__name__
    return f"{name} [{error.code}]" if isinstance(error, KitError) else name


def _close_methods(parts: Parts) -> list[Callable[[], None]]:
    inputs = [source.close for source in parts.inputs.values()]
    sinks = [sink.close for sink in parts.sinks.values()]
    store = [parts.store.close] if parts.store is not None else []
    return [*inputs, *sinks, *store, parts.log.close]
