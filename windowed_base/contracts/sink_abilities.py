"""What a sink can add to `Sink`. abilities.py says how to declare an ability."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from enum import Enum
from pathlib import Path
from typing import TYPE_CHECKING, Any

from windowed_base.contracts.abilities import Ability
from windowed_base.contracts.base import ProposedChange, required
from windowed_base.contracts.claims import Claim
from windowed_base.contracts.news import SinkNews
from windowed_base.contracts.targets import Target
from windowed_base.model.location import ResolvedLocation
from windowed_base.model.window import Window
from windowed_base.model.wiring import StoredRows, TargetColumns
from windowed_base.rows.guesses import Preview

if TYPE_CHECKING:
    import pyarrow

# ----------------------------------------------------------------------------
# Files


class WritesFiles(Ability):
    """A sink of files. Every such sink needs this ability, or an input may read its output."""

    @required
    def files(self) -> Sequence[str]:
        """Return a sample path or URL of each kind of file written, for `ReadsFiles.reads`."""

    @required
    def folders(self) -> Sequence[str]:
        """Return the folders that nothing else may use, as paths or URLs. Called before `open`."""


class PublishesWindowIds(Ability):
    """A sink that names its output after windows, so that it cannot use an id twice."""

    @required
    def free_from(self) -> int:
        """Return the first window that `adopt` may resume at, if published ids cannot be reused."""


class RollsUp(Ability):
    """A sink that can join its small files, for `windowed rollup`."""

    @required
    def roll_up(self) -> ProposedChange | None:
        """Propose joining published files, for the command `rollup`. None if the sink cannot."""


# ----------------------------------------------------------------------------
# Columns and rows


class KnowsColumns(Ability):
    """A sink that tells the input of a copy which types its target has."""

    @required
    def target_columns(self, table: str | None) -> TargetColumns:
        """Describe one of `tables`, or the sole target. Changes nothing."""


class Rehearses(Ability):
    """A sink that lets `run_batches` and `run_job` refuse the rows that it would refuse."""

    @required
    def build_rehearsal(self, folder: Path) -> Any:
        """Return a sink with the same settings, whose target lies in this temporary folder.

        It must not use the real target or the network. The folder has a test's earlier writes.
        """


class PreviewsRows(Ability):
    """A sink that chooses or widens the types of its columns by the values that will arrive."""

    @required
    def preview_rows(self, window: Window, previews: Mapping[str | None, Preview]) -> bool:
        """Learn of each table's rows before a pipeline prepares and stages them. Changes nothing.

        None is the sole table. Return True to have `prepare` called even for the same columns.
        """


class StagesBatches(Ability):
    """A sink that can write rows while an input that `ReadsBatches` fetches them."""

    @required
    def stage_batches(self, window: Window, batches: Iterator[pyarrow.RecordBatch]) -> bool:
        """Like `stage`, but write the rows as they arrive, in any order, without keeping them.

        Only a sole sink is asked. Return False, at once or after any trouble, to get the whole
        window in `stage` instead. An error of the iterator must propagate.
        """


class TakesWideWindows(Ability):
    """A sink that can take windows as wide as a cluster. Any other keeps them at their size."""

    @required
    def widest_window_bytes(self) -> int | None:
        """Return the most input that a widened window may have, or None for any size.

        The reason may be a transaction's timeout, or the driver's disk. An input's usual size is
        never reduced. It is asked before each plan, so it must be cheap, and the answer may change.
        """


class NeedsRest(Ability):
    """A sink whose target suffers from constant small windows, such as a file that they lock."""

    @required
    def begin_rest(self) -> float:
        """Let go of the target, and return for how many seconds it should get no further window.

        A run with `forever()` and without a trigger calls this after the window with which it has
        caught up. It does not pause after a backlog.
        """


# ----------------------------------------------------------------------------
# Mirrors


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


# ----------------------------------------------------------------------------
# Replacing and deleting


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


class Presence(Enum):
    """Whether a target still has the rows of a window.

    Attributes:
        PRESENT: Nothing shows that another program has removed any of them.
        UNCHECKED: The same, but the sink may have missed a delete.
        PARTLY: Rows of the window were deleted or changed, and others may be there.
        GONE: None of the rows is there, not even in a copy such as a compaction makes.
        UNKNOWN: Another program has replaced or rewritten data, and may have kept the rows.
    """

    PRESENT = "present"
    UNCHECKED = "unchecked"
    PARTLY = "partly"
    GONE = "gone"
    UNKNOWN = "unknown"


class TracesRows(Ability):
    """A sink that notices when rows were removed, so that `once` does not skip their append."""

    @required
    def has_rows(self) -> bool | None:
        """Tell cheaply whether the target has anyone's rows. None means that it cannot tell."""

    @required
    def make_receipt(self, run: str) -> str:
        """Return a few characters for `check_receipt`. It is called between `stage` and `hold`.

        The ledger keeps a receipt for each run, so limit random text, which does not compress.
        """

    @required
    def check_receipt(
        self, window_id: int, receipt: str, others: Mapping[int, str] | None = None
    ) -> Presence:
        """Tell whether the rows of a published window are still there. Changes nothing.

        The caller allows for the partitions that later windows of this ledger have replaced.
        `others` has the receipts of windows that are known to have no copy of these rows.
        """

    def has_published_earlier_rows(self) -> bool:
        """Tell whether `committed` has made rows visible that another call had committed."""
        return False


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
    def locate_target(self) -> ResolvedLocation | None:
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
