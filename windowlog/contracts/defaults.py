"""How a connector answers for the abilities that it lacks. abilities.py has the rules.

Each default makes a command refuse, or the loop take the slower way. None turns a safeguard off.
A subclass may override any of them without naming the ability, and may call `super()`.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import TYPE_CHECKING

from windowlog.contracts.base import Batches, ProposedChange
from windowlog.location import Location
from windowlog.ownership.claims import Claim
from windowlog.ownership.targets import Target
from windowlog.rows.news import FrameNews, SinkNews
from windowlog.values import Json, Plan, Seek, Skip
from windowlog.window import Window
from windowlog.wiring import StoredRows, TargetColumns

if TYPE_CHECKING:
    import pyarrow


class SinkDefaults:
    """The answers of a sink without abilities."""

    def cannot_redo(self) -> str | None:
        """Refuse to write a run again. See `RedoesRuns`."""
        return "it does not implement Sink.redo"

    def redo(self, window: Window) -> None:
        """Raise, because `cannot_redo` has refused."""
        raise NotImplementedError(f"{self!r} does not implement redo().")

    def cannot_replace(self) -> str | None:
        """Refuse to replace past windows. See `ReplacesWindows`."""
        return "it does not keep the rows of each window apart"

    def redo_number(self) -> int:
        """Raise, because `cannot_replace` has refused."""
        raise NotImplementedError(f"{self!r} does not implement redo_number().")

    def stored_rows(self, window_id: int, table: str | None) -> StoredRows:
        """Raise, because `cannot_replace` has refused."""
        raise NotImplementedError(f"{self!r} does not implement stored_rows().")

    def replace_rows(self, window: Window) -> None:
        """Raise, because `cannot_replace` has refused."""
        raise NotImplementedError(f"{self!r} does not implement replace_rows().")

    def mirrored(self, table: str | None, schema: pyarrow.Schema) -> Iterator[pyarrow.Table] | None:
        """Offer no rows to compare. See `MirrorsChanges`."""
        return None

    def follows_migrations(self, table: str | None) -> bool:
        """Ask for a new copy instead. See `FollowsSource`."""
        return False

    def announce(self, window: Window, news: SinkNews) -> None:
        """Do nothing, since the rows alone are right: a later copy begins with a truncation."""

    def stage_batches(self, window: Window, batches: Iterator[pyarrow.RecordBatch]) -> bool:
        """Ask for the whole window. See `StagesBatches`."""
        return False

    def roll_up(self) -> ProposedChange | None:
        """Offer no files to join. See `RollsUp`."""
        return None

    def target_columns(self, table: str | None) -> TargetColumns:
        """Know nothing of the target. See `KnowsColumns`."""
        return TargetColumns()

    def clearing(self, *, keeps_rows: bool) -> ProposedChange | None:
        """Refuse to clear the target. See `StartsOver`."""
        return None

    def locate_target(self) -> Location | None:
        """Do not know where the target is. See `KnowsOwners`."""
        return None

    def survey_targets(self) -> Sequence[Target]:
        """Know of no writers."""
        return ()

    def store_claim(self, table: str | None, claim: Claim) -> None:
        """Raise, because `survey_targets` has offered no claim."""
        raise NotImplementedError(f"{self!r} does not implement store_claim().")

    def read_target(
        self, table: str | None, schema: pyarrow.Schema
    ) -> Iterator[pyarrow.Table] | None:
        """Offer no rows."""
        return None


class InputDefaults:
    """The answers of an input without abilities."""

    def read_batches(self, plan: Plan, skips: Sequence[Skip]) -> Batches | None:
        """Offer no batches. See `ReadsBatches`."""
        return None

    def news(self, plan: Plan, skips: Sequence[Skip]) -> Mapping[str, FrameNews]:
        """Report no copies or migrations. See `ReportsNews`."""
        return {}

    def schema_at(self, position: Json) -> str | None:
        """Report no inferred schema. See `InfersSchema`."""
        return None

    def change_schema(self, to: str | None, after: Json, held: Json) -> Seek | None:
        """Refuse to change the schema. See `InfersSchema`."""
        return None
