"""Keeps connectors working that were written for version 0.4.0 or earlier. New code can ignore it.

In those versions, every optional hook was a method of `Input` or `Sink` with a default. A program
may override any one hook without naming its ability, call the default through `super()`, or call
the hook on any connector. So both interfaces inherit the defaults from here.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from windowed_base.contracts.base import Batches, Frame, ProposedChange
from windowed_base.model.news import FrameNews, SinkNews
from windowed_base.model.previews import Preview
from windowed_base.model.values import NOT_COUNTED, Json, Plan, RecordCounts, Seek, Skip
from windowed_base.model.window import Window
from windowed_base.model.wiring import InputIdentity, StoredRows, TargetColumns

if TYPE_CHECKING:
    import pyarrow


# The fields of `RecordCounts`, each with the hook that returns it alone.
_COUNT_HOOKS = {
    "records": "record_count",
    "set_aside": "set_aside_count",
    "left_out": "left_out_count",
}


def is_released_default(method: object) -> bool:
    """Tell whether a function or bound method is one of the defaults in this file."""
    function = getattr(method, "__func__", method)
    return id(function) in _DEFAULT_IDS


def defines_hooks(connector: object, hooks: Sequence[str]) -> bool:
    """Tell whether a connector defines one of these hooks, and has at least defaults for all."""
    methods = [getattr(connector, hook, None) for hook in hooks]
    return all(map(callable, methods)) and not all(map(is_released_default, methods))


def read_record_counts(source: Any, *, is_verified: bool = True) -> RecordCounts:
    """Return an adapted input's `record_counts`, with the answers of its hooks for single counts.

    `is_verified` is False if the window has no plan for the input. `record_count` is then not
    called, because it may rely on `verify`.
    """
    counts = _ask_for_counts(source)
    answers = {}
    for field, hook in _COUNT_HOOKS.items():
        if hook == "record_count" and not is_verified:
            continue
        method = getattr(source, hook)
        # A wrapper without `record_counts` may pass on the single hooks of an input that has it.
        if counts is NOT_COUNTED or not is_released_default(method):
            answers[field] = method()
    return replace(counts, **answers)


def _ask_for_counts(source: Any) -> RecordCounts:
    """A released input may use the name `record_counts` for something of its own."""
    counts = source.record_counts() if callable(source.record_counts) else None
    return counts if isinstance(counts, RecordCounts) else NOT_COUNTED


class InputDefaults:
    """The hooks that every input has at run time."""

    def record_count(self: Any) -> Any:
        """See `Input.record_counts`."""
        return _ask_for_counts(self).records

    def set_aside_count(self: Any) -> Any:
        """See `Input.record_counts`."""
        return _ask_for_counts(self).set_aside

    def left_out_count(self: Any) -> Any:
        """See `Input.record_counts`."""
        return _ask_for_counts(self).left_out

    def read_aside(self, plan: Plan, skips: Sequence[Skip]) -> tuple[Frame, Frame]:
        """See `SetsAside`."""
        raise NotImplementedError(f"{self!r} has sets_aside=True, so it must define read_aside().")

    def read_frames(self, plan: Plan, skips: Sequence[Skip]) -> Mapping[str, Frame]:
        """See `ReadsFrames`."""
        raise NotImplementedError(f"{self!r} has named_frames, so it must define read_frames().")

    def read_batches(self, plan: Plan, skips: Sequence[Skip]) -> Batches | None:
        """See `ReadsBatches`."""
        return None

    def take_rows(self, frame: Frame) -> pyarrow.Table | None:
        """See `HandsOverRows`."""
        return None

    def explain(self, error: Exception) -> Exception | None:
        """See `ExplainsErrors`."""
        return None

    def knows_columns(self, plan: Plan) -> bool:
        """See `InfersColumns`."""
        return True

    def guesses_type(self, plan: Plan, column: str) -> bool:
        """Complete `InfersColumns` for an input that only overrides `knows_columns`."""
        return False

    def schema_at(self, position: Json) -> str | None:
        """See `InfersSchema`."""
        return None

    def change_schema(self, to: str | None, after: Json, held: Json) -> Seek | None:
        """See `InfersSchema`."""
        return None

    def watch(self, wake: Callable[[], None]) -> bool:
        """See `WatchesSource`."""
        return False

    def release_windows(self, window_id: int) -> None:
        """See `ReleasesData`."""

    def duplicate_count(self) -> int:
        """See `DropsDuplicates`."""
        return 0

    def held_back_bytes(self, position: Json) -> int | None:
        """See `OwnsResources`."""
        return None

    def removal(self, position: Json) -> ProposedChange:
        """See `OwnsResources`."""
        return ["this input keeps nothing at its source"], None

    def clashes(self, other: object) -> str | None:
        """See `ChecksOtherInputs`."""
        return None

    def reads_differently(self, plan: Plan) -> str | None:
        """See `ChecksReplays`."""
        return None

    def may_lack_records(self, plan: Plan, skips: Sequence[Skip]) -> str | None:
        """See `ChecksReplays`."""
        return None

    def piece(self, plan: Plan, name: str) -> str | None:
        """See `SkipsPieces`."""
        return None

    def reread(self, plan: Plan, name: str, after: Json) -> Seek | None:
        """See `RereadsData`."""
        return None

    def withdraw(self, plan: Plan, after: Json) -> Seek | None:
        """See `RereadsData`."""
        return None

    def is_withdrawn(self, plan: Plan) -> bool:
        """See `RereadsData`."""
        return False

    def reads(self, path: str) -> bool:
        """See `ReadsFiles`."""
        return False

    def folders(self) -> Sequence[str]:
        """See `ReadsFiles`."""
        return ()

    def recognised(self) -> tuple[int, int] | None:
        """See `ReadsFiles`."""
        return None

    def mixes(self, name: str) -> bool:
        """See `ReadsTopics`."""
        return False

    def extends(self, earlier: InputIdentity) -> bool:
        """See `ReadsTopics`."""
        return False

    def frames_at(self, position: Json) -> Sequence[str] | None:
        """See `FeedsMirror`."""
        return None

    def original_frames(self: Any, position: Json) -> Any:
        """See `FeedsMirror`."""
        return self.named_frames

    def original(self, frame: str, position: Json) -> AbstractContextManager[Any] | None:
        """See `FeedsMirror`."""
        return None

    def news(self, plan: Plan, skips: Sequence[Skip]) -> Mapping[str, FrameNews]:
        """See `FeedsMirror`."""
        return {}


class SinkDefaults:
    """The hooks that every sink has at run time."""

    def files(self) -> Sequence[str]:
        """See `WritesFiles`."""
        return ()

    def folders(self) -> Sequence[str]:
        """See `WritesFiles`."""
        return ()

    def free_from(self) -> int:
        """See `PublishesWindowIds`."""
        return 0

    def roll_up(self) -> ProposedChange | None:
        """See `RollsUp`."""
        return None

    def target_columns(self, table: str | None) -> TargetColumns:
        """See `KnowsColumns`."""
        return TargetColumns()

    def preview_rows(self, window: Window, previews: Mapping[str | None, Preview]) -> bool:
        """Stand in for `PreviewsRows` where a subclass's `stage` may change the rows."""
        return False

    def stage_batches(self, window: Window, batches: Iterator[pyarrow.RecordBatch]) -> bool:
        """See `StagesBatches`."""
        return False

    def mirrored(self, table: str | None, schema: pyarrow.Schema) -> Iterator[pyarrow.Table] | None:
        """See `MirrorsChanges`."""
        return None

    def follows_migrations(self, table: str | None) -> bool:
        """See `MirrorsChanges`."""
        return False

    def announce(self, window: Window, news: SinkNews) -> None:
        """See `MirrorsChanges`."""

    def cannot_redo(self) -> str | None:
        """See `RedoesRuns`."""
        return "it does not implement Sink.redo"

    def redo(self, window: Window) -> None:
        """See `RedoesRuns`."""
        raise NotImplementedError(f"{self!r} does not implement redo().")

    def cannot_replace(self) -> str | None:
        """See `ReplacesWindows`."""
        return "it does not keep the rows of each window apart"

    def redo_number(self) -> int:
        """See `ReplacesWindows`."""
        raise NotImplementedError(f"{self!r} does not implement redo_number().")

    def stored_rows(self, window_id: int, table: str | None) -> StoredRows:
        """See `ReplacesWindows`."""
        raise NotImplementedError(f"{self!r} does not implement stored_rows().")

    def replace_rows(self, window: Window) -> None:
        """See `ReplacesWindows`."""
        raise NotImplementedError(f"{self!r} does not implement replace_rows().")

    def clearing(self, *, keeps_rows: bool) -> ProposedChange | None:
        """See `StartsOver`."""
        return None


# Ids are compared because a user's hook may be a callable that cannot be hashed.
_DEFAULT_IDS = {
    id(member)
    for defaults in (InputDefaults, SinkDefaults)
    for member in vars(defaults).values()
    if callable(member)
}

# Type checkers do not see the defaults, so they report a call that has not asked `has_ability`.
if TYPE_CHECKING:

    class ReleasedInput:
        """Stands for `InputDefaults`."""

    class ReleasedSink:
        """Stands for `SinkDefaults`."""

else:
    ReleasedInput = InputDefaults
    ReleasedSink = SinkDefaults
