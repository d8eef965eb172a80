"""The optional abilities of sinks and inputs. `windowed.testing` has a contract for each.

Name one after the interface, as in `class MySink(Sink, RollsUp)`, and define all of its methods.
The kit calls the methods and never asks for the class, so wrappers keep a connector's abilities.
"""

from __future__ import annotations

from abc import ABC
from collections.abc import Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any

from windowlog.contracts.base import Batches, ProposedChange, required, required_methods
from windowlog.contracts.defaults import InputDefaults, SinkDefaults
from windowlog.location import Location
from windowlog.ownership.claims import Claim
from windowlog.ownership.targets import Target
from windowlog.rows.news import FrameNews, SinkNews
from windowlog.values import Json, Plan, Seek, Skip
from windowlog.window import Window
from windowlog.wiring import StoredRows, TargetColumns

if TYPE_CHECKING:
    import pyarrow


class Ability(ABC):  # noqa: B024 (see `required`)
    """Refuses a class that names an ability among its bases but lacks one of its methods."""

    def __init_subclass__(cls, **options: Any) -> None:
        super().__init_subclass__(**options)
        for ability in cls.__bases__:
            if Ability in ability.__bases__ and (missing := _undefined(cls, ability)):
                raise TypeError(
                    f"{cls.__name__} inherits from {ability.__name__} but lacks these methods:"
                    f" {', '.join(missing)}. Define them, or remove that base class."
                )


def _undefined(cls: type, ability: type) -> list[str]:
    stubs = ability, InputDefaults, SinkDefaults
    return [
        name
        for name in required_methods(ability)
        if any(getattr(cls, name) is vars(stub).get(name) for stub in stubs)
    ]


class RedoesRuns(Ability):
    """A sink that can write a run again, for `write_once(redo=True)`."""

    @required
    def cannot_redo(self) -> str | None:
        """Say why `redo` is not supported, or return None if it is. May precede `open`."""

    @required
    def redo(self, window: Window) -> None:
        """Like `hold`, but replace the rows of a run that is held.

        With `keeps_runs`, the ledger must be at this window, with the digest `window.previous`.
        Otherwise this is the ledger's next window. Readers must see the old rows or the new ones,
        never both or neither.
        """


class ReplacesWindows(Ability):
    """A sink that can replace the rows of past windows, for `windowed redo`.

    `stored_rows` and `replace_rows` each get a redo's windows in ascending order.
    """

    @required
    def cannot_replace(self) -> str | None:
        """Say why a past window's rows cannot be replaced, or return None. May precede `open`."""

    @required
    def redo_number(self) -> int:
        """Return the highest `SinkContext.redo` that has replaced rows here, or 0."""

    @required
    def stored_rows(self, window_id: int, table: str | None) -> StoredRows:
        """Describe a held window in one of `tables`, or in the sole target. Changes nothing."""

    @required
    def replace_rows(self, window: Window) -> None:
        """Replace a held window's rows with the staged ones, and make them visible.

        The same atomic step raises `redo_number` to `SinkContext.redo`. The entry that `held`
        returns stays as it is. Errors are those of `hold`: Fenced if the number is higher already,
        or if the sink no longer holds this window of this log.
        """


class MirrorsChanges(Ability):
    """A sink with the mode `apply_changes`, whose rows `windowed compare` can read back."""

    @required
    def mirrored(self, table: str | None, schema: pyarrow.Schema) -> Iterator[pyarrow.Table] | None:
        """Offer the present rows of a mirror to `compare`, or return None if the table is none.

        `table` is one of `tables`, or None. The pieces have those columns of the source's `schema`
        that the table has, in any type that can be cast to the source's.
        """


class FollowsSource(Ability):
    """A sink that follows the copies and migrations of an input that `ReportsNews`.

    Those of its `tables` that apply changes are left out of a window while they are idle.
    """

    @required
    def follows_migrations(self, table: str | None) -> bool:
        """Tell whether one of `tables`, or the sole table, needs no new copy after a `Migration`.

        It may still refuse one that its settings forbid. Changes nothing.
        """

    @required
    def announce(self, window: Window, news: SinkNews) -> None:
        """Learn the news of a window, before each attempt to stage it. Changes nothing visible.

        After a migration, `prepare` follows even if the columns are the same. The `truncate` row of
        a copy need not empty the table, if the copy's end removes the keys that it has not seen.
        """


class StagesBatches(Ability):
    """A sink that can write rows while an input that `ReadsBatches` fetches them."""

    @required
    def stage_batches(self, window: Window, batches: Iterator[pyarrow.RecordBatch]) -> bool:
        """Like `stage`, but write the rows as they arrive, in any order, without keeping them.

        Only a sole sink is asked. Return False, at once or after any trouble, to get the whole
        window in `stage` instead. An error of the iterator must propagate.
        """


class RollsUp(Ability):
    """A sink that can join its small files, for `windowed rollup`."""

    @required
    def roll_up(self) -> ProposedChange | None:
        """Propose joining published files, for the command `rollup`. None if the sink cannot."""


class KnowsColumns(Ability):
    """A sink that tells the input of a copy which types its target has."""

    @required
    def target_columns(self, table: str | None) -> TargetColumns:
        """Describe one of `tables`, or the sole target. Changes nothing."""


class StartsOver(Ability):
    """A sink whose target can be cleared, so that a pipeline begins again."""

    @required
    def clearing(self, *, keeps_rows: bool) -> ProposedChange | None:
        """Say what starting over would delete, with the function that does it. Changes nothing.

        The function empties the target, or removes one that this sink has created. With
        `keeps_rows`, it only removes a target that this sink has created and that has no rows. It
        leaves the ledger to `adopt`, which may then start a new log at window 1. It works whatever
        the ledger holds, and can be repeated after a kill. None means that the sink cannot do it.
        """


class KnowsOwners(Ability):
    """A sink whose ledger keeps claims, so that the guard knows whose data it would delete.

    The kit's own sinks have it. It is not yet meant for others, since its types may change.
    """

    @required
    def locate_target(self) -> Location | None:
        """Return the database, folder or lake table. Changes nothing."""

    @required
    def survey_targets(self) -> Sequence[Target]:
        """Describe each table or folder with its writers. One that is missing may be left out."""

    @required
    def store_claim(self, table: str | None, claim: Claim) -> None:
        """Replace this sink's claim on a target, and leave its ledger where it is."""

    @required
    def read_target(
        self, table: str | None, schema: pyarrow.Schema
    ) -> Iterator[pyarrow.Table] | None:
        """Offer a target's rows in any mode, in the form of `mirrored`. None if it cannot."""


class NeedsWhole(Exception):
    """Ends the batches of an input, which has met rows that only `read` can give."""


class ReadsBatches(Ability):
    """An input that can pass rows to a sink that `StagesBatches` while it fetches them."""

    @required
    def read_batches(self, plan: Plan, skips: Sequence[Skip]) -> Batches | None:
        """Offer the rows of `read` as batches that are fetched while they are used, or return None.

        A copy without Spark asks for them, unless the input `sets_aside`. Their order may vary.
        The iterator does nothing until it is used, and may be closed early; `read` then follows.
        It also follows if the iterator raises NeedsWhole.
        """


class ReportsNews(Ability):
    """An input of changes that logs its copies and migrations, for a sink that `FollowsSource`."""

    @required
    def news(self, plan: Plan, skips: Sequence[Skip]) -> Mapping[str, FrameNews]:
        """Return the news of the frames that have any, from the plan alone. May precede `read`.

        A frame with a migration, or whose copy begins or ends, is never left out as idle, and has
        the columns of the plan's time. A copy whose rows are skipped must not be named.
        """


class InfersSchema(Ability):
    """An input that keeps an inferred schema in its position, for `windowed schema`."""

    @required
    def schema_at(self, position: Json) -> str | None:
        """Return the inferred schema that a position holds, as DDL. May precede `open`."""

    @required
    def change_schema(self, to: str | None, after: Json, held: Json) -> Seek | None:
        """Return position `after` with the schema `to` (None: infer it again). Changes nothing.

        The schema must also apply to the logged plans after position `held`, which no sink holds.
        None means that this input does not infer its schema.
        """
