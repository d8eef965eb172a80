"""The transaction that commits a window, and what follows when its outcome is unknown."""

from __future__ import annotations

import logging
import re
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field, replace
from functools import partial
from typing import TYPE_CHECKING, Any

import sqlalchemy as sql

from jdbc_sink.connections import Begun, Connections, one_line
from jdbc_sink.databases.parts.errors import NeedsSmallerStatements
from jdbc_sink.databases.parts.sessions import NeedsMemory
from jdbc_sink.errors import (
    CommitsLost,
    DatabaseUnavailable,
    DatabaseUnusable,
    NotFollowed,
    OverwriteRefused,
    RedoOfOlderRun,
    TransactionEnded,
)
from jdbc_sink.ledgers.ledger import UNFINISHED, Verdict, judge_commit
from jdbc_sink.mirrors.changes import SEE_EXISTING
from jdbc_sink.modes import Overwrite, ReplaceWindow
from jdbc_sink.ownership.owners import Owners, count_rows
from jdbc_sink.runs.tables import IN_TABLE, Tables
from jdbc_sink.writing.rejects import Staged, sift_window
from jdbc_sink.writing.renewing import SpareTable, brings_own_columns
from jdbc_sink.writing.replacing import Replacing
from jdbc_sink.writing.rows import large_bytes
from jdbc_sink.writing.writer import SET_ASIDE, change_of_mode
from windowed_addons.mirrors.abilities import mirrored_frames
from windowed_base.clients.urls import redacted
from windowed_base.messages.caller import words
from windowed_base.messages.errors import (
    CommitUnknown,
    Fenced,
    KitError,
    KitWarning,
    NotHeld,
    tell,
    warn,
)
from windowed_base.messages.words import Fix
from windowed_base.model.wiring import RowCounts

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from sqlalchemy import Connection, Transaction

    from jdbc_sink.databases.base import Database
    from jdbc_sink.ledgers.ledger import Ledger
    from jdbc_sink.mirrors.sweeping import Sweeper
    from jdbc_sink.writing.rejects import DeadLetters
    from jdbc_sink.writing.rows import Rows
    from jdbc_sink.writing.table import TargetTable
    from windowed_base.contracts import SinkContext
    from windowed_base.model.window import Window
    from windowed_base.model.wiring import Held

logger = logging.getLogger(__name__)

_DUPLICATE = re.compile("(?i)unique|duplicate (key|entry)")


@dataclass
class Committer:
    """Commits the windows of one run. Once `failure` is set, the sink refuses all work (I7)."""

    context: SinkContext
    connections: Connections
    database: Database
    ledger: Ledger
    tables: Tables
    letters: DeadLetters | None
    owners: Owners
    failure: str | None = field(default=None)
    # Whether the window that is being committed replaces one that the sink holds.
    redo: bool = field(default=False, init=False)
    # What became of the rows of the last committed window.
    counts: RowCounts | None = field(default=None, init=False)
    # Whether the tables were cleared, and `adopt` has not followed yet.
    has_cleared: bool = field(default=False, init=False)
    # The copies in the window that was announced last, if it has any.
    sweeper: Sweeper | None = field(default=None, init=False)
    # The entry that `adopt` has last written, which in a start-over is its fence.
    adopted: Held | None = field(default=None, init=False)
    # The newest window at which this run has seen the ledger.
    _seen: int = field(default=-1, init=False)
    _has_told_of_stale_rows: bool = field(default=False, init=False)

    def held(self) -> Held | None:
        """Return the sink's ledger row. Unless only observing, wait for a commit in flight."""
        read = partial(self.ledger.read, locked=not self.context.observes)
        found = self.connections.run(read, reads=True)
        if found is not None:
            self._seen = max(self._seen, found.window_id)
        return found

    def recall_tables(self, connection: Connection) -> None:
        """Let a sink with a template know the tables that its ledger row has noted."""
        if self.tables.template is not None:
            held, target = self.ledger.read(connection), self.tables.identity().target
            # The ledger may show a changed zone or schema after the target.
            is_same = held is not None and f"{held.identity.target} ".startswith(f"{target} ")
            self.tables.recall(self.ledger.notes.tables if is_same else {})

    def adopt(self, before: Held | None, after: Held) -> None:
        """Create the ledger table if needed, and insert or move the sink's row."""
        evidence = f"the ledger of sink {self.context.sink} is not at {before}"
        tried = False
        forgets = self._begins_anew(before, after)

        def move(connection: Connection) -> None:
            nonlocal tried
            # Only the answer to an earlier attempt's COMMIT may have been lost.
            if tried and self.ledger.read(connection, locked=True) == after:
                return
            tried = True
            if before is None:
                moved = self.ledger.insert(connection, after)
            else:
                goes_back = forgets or after.window_id < before.window_id
                self.recall_tables(connection)
                self.tables.admit(self._named_before(before))
                is_gone = goes_back and not any(self.tables.existing(connection).values())
                # A dropped table stays noted until now, so that a start misses it.
                kept = self.tables.routed(connection)
                moved = self.ledger.move(
                    connection,
                    before,
                    after,
                    rows_are_gone=is_gone,
                    forgets=forgets,
                    tables=kept,
                    claims=self.owners.note_for_adoption(connection, before, after),
                )
            if moved != 1:
                raise self.fenced(evidence)

        try:
            self._create_ledger()
            self.connections.run(move)
        except sql.exc.IntegrityError as error:
            raise self.fenced(evidence) from error
        self.has_cleared = False
        self.adopted = after

    def _named_before(self, before: Held) -> list[str]:
        """Return the frames of a mirror whose tables a template takes over from `tables=`."""
        names = before.identity.target.partition(" ")[2].split(", ")
        return [
            frame
            for name, source in (self.context.inputs.items() if self.tables.template else ())
            for frame in mirrored_frames(source, before.positions.get(name)) or ()
            if str(self.tables.mode_of(frame)[0]) in names
        ]

    def _begins_anew(self, before: Held | None, after: Held) -> bool:
        """Return whether a new log takes over tables that have no rows."""
        if before is None or (before.log_id == after.log_id and not self.has_cleared):
            return False
        with suppress(DatabaseUnusable):  # An append needs no right to read.
            self.connections.run(self.recall_tables, reads=True)
            return self.connections.run(self.tables.count_rows, reads=True) == 0
        return False

    def _create_ledger(self) -> None:
        try:
            self.connections.create(self.ledger.create)
        except DatabaseUnusable as error:
            remedy = (
                f"{error.values['remedy']} The sink needs the table {self.ledger.name}. It can also"
                " be created by hand (see docs/connectors/connecting.md), or put elsewhere with"
                " ledger_table=."
            )
            database, reason = error.values["database"], error.values["reason"]
            explained = DatabaseUnusable(database=database, reason=reason, remedy=remedy)
            raise explained.may_be(error.outage) from None

    def hold(self, window: Window, staged: Staged, begun: Begun | None = None) -> None:
        """Advance the ledger and write the rows in one transaction; see `Sink.hold`.

        `begun` is an open transaction in which the rows have already been written.
        """
        sent = False
        try:
            connection, transaction, moved = (
                self._advance(window, begun)
                if begun
                else self.connections.retry_on_outage(
                    lambda: self._advance(window, self.connections.begin())
                )
            )
            try:
                if moved:
                    with self.connections.watching(_row_count(staged)):
                        self._write(connection, window, staged, has_rows=begun is not None)
                        sent = True
                        transaction.commit()
            finally:
                if transaction.is_active:
                    # If this fails, dropping the connection rolls back.
                    with suppress(Exception):
                        transaction.rollback()
        except Exception as error:  # noqa: BLE001 (both ways raise, or hold)
            self.connections.drop()
            if sent:
                self._resolve(window, error)
            else:
                self._handle_failure(window, staged, error)
                return
        except BaseException:
            # Interrupted. Only a new run can find out whether the COMMIT took effect (I7).
            self.connections.drop()
            if sent:
                self.failure = f"window {window.id}: the run was stopped during the commit"
            raise
        else:
            if not moved:
                self._resolve(window, None)
        self._seen = window.id
        self.owners.window_held()
        self.tables.sizes.note_commit()
        self._count(window, staged)
        self._finish_reloads(staged)

    def _finish_reloads(self, staged: Staged) -> None:
        """Make the changes of a full load that its transaction could not include."""
        for frame, rows in staged.rows.items():
            target = self.tables.writer_of(frame).target
            is_done = self.database.transactions.transactional_ddl or target.reload.columns
            if is_done or not target.reload.has_begun:
                continue
            try:
                self.connections.run(partial(self._tighten, target, rows.num_rows))
            except KitError as error:
                reason = error.values.get("findings") or error.values.get("reason") or error.code
                text = (
                    f"Sink {target.sink}: table {target.name} has the new rows, but not yet their"
                    f" types or key: {reason}. The next load tries again."
                )
                warn(NotFollowed(text))

    def _tighten(self, target: TargetTable, row_count: int, connection: Connection) -> None:
        transactions = self.database.transactions
        with transactions.sole_use(connection, target.name):
            with transactions.newest_view(connection) as newest:
                held = self.ledger.read(newest)
            # The new types might round the values of any other rows.
            is_newest = held is not None and held.run_id == self.context.run_id
            if not is_newest or count_rows(connection, target) != row_count:
                target.refuse(["another run has written it meanwhile"])
            Replacing(connection, replace(target, in_window=False)).tighten()

    def _count(self, window: Window, staged: Staged) -> None:
        sink, count = self.context.sink, _row_count(staged) - self.tables.ignored
        self.counts = RowCounts(count, len(staged.rejects), self.tables.ignored)
        named = words().numbered(window.id, sink)
        logger.info("Sink %s: committed %s with %d row(s).", sink, named, count)
        if staged.rejects:
            message = "Sink %s: %d row(s) of %s went to the dead-letter table."
            logger.warning(message, sink, len(staged.rejects), named)
            self._tell_of_stale_rows(sink)

    def _tell_of_stale_rows(self, sink: str) -> None:
        if self.tables.mirrors and not self._has_told_of_stale_rows:
            self._has_told_of_stale_rows = True
            tell(
                f"Sink {sink}: a mirror keeps the earlier row of a dead letter's key, and later"
                " updates that leave out a large value keep that row's value. Copy the table again"
                " once the cause is gone.",
                logger,
            )

    @property
    def _moves_last(self) -> bool:
        """Whether the ledger is only marked at first, and moves after the rows are written.

        The user's own code may commit in between, and a run notes what `replace_window` wrote.
        """
        replaces = any(isinstance(mode, ReplaceWindow) for _, mode in self.tables.modes)
        return self.tables.runs_custom_code or (replaces and bool(self.context.batch_run))

    def _advance(self, window: Window, begun: Begun) -> tuple[Connection, Transaction, bool]:
        """Advance the ledger. Return `begun`, and whether the ledger's row moved."""
        identity = self.tables.identity()
        run_id = UNFINISHED if self._moves_last else self.context.run_id
        connection, transaction = begun
        try:
            with self.connections.watching():
                move = connection, window, identity, run_id
                moved = (
                    self.ledger.advance_redo(*move, self.context.redo)
                    if self.context.redo
                    else self.ledger.advance(*move, redo=self.redo)
                )
        except BaseException as error:
            with suppress(Exception):
                transaction.rollback()
            if not isinstance(error, sql.exc.DBAPIError):
                raise
            self.connections.raise_if_known(error)
            if not self.database.errors.is_write_conflict(error):
                raise
            # Another driver updated the row first.
            moved = 0
        return connection, transaction, moved == 1

    def _write(
        self, connection: Connection, window: Window, staged: Staged, *, has_rows: bool
    ) -> None:
        if staged.appended and not has_rows:
            raise RuntimeError("the transaction that had its rows was rolled back")
        self.tables.recheck(connection, staged.rows)
        self.tables.refuse_rivals(connection, self.ledger, self.context.run_id)
        self.owners.judge_empty_frames(connection, staged, window)
        self._check_order(connection, window)
        spare = self._fill_spare_table(connection, window, staged.rows)
        with self.tables.shared.confirming(connection, window):
            if not (has_rows or spare):
                self.owners.recount_new_tables(connection)
                self._write_rows(connection, window, staged.rows)
            if self.sweeper is not None:
                self.sweeper.finish(connection, window)
        if self.letters is not None:
            if self.redo:
                self.letters.delete(connection, self.context, window.id)
            self.letters.insert(connection, staged.rejects, self.context, window.id)
            self.database.transactions.check_deferred(connection)
        if self._moves_last:
            self._finish(connection, window, staged)
        self.owners.claim_window(connection, window, staged)
        if spare is not None:
            spare.swap_in()

    def _fill_spare_table(
        self, connection: Connection, window: Window, frames: Mapping[str, Rows]
    ) -> SpareTable | None:
        """Write the rows elsewhere, if this transaction cannot create their table again."""
        if not self.database.ddl.swaps_tables:
            return None
        for frame, rows in frames.items():
            writer = self.tables.writer_of(frame)
            if brings_own_columns(writer.target):
                spare = SpareTable(self.connections, writer)
                spare.drop_leftovers(connection)
                if self.tables.renews(writer.target, rows, window):
                    spare.fill(rows, window)
                    self.tables.ignored = 0
                    return spare
        return None

    def _write_rows(self, connection: Connection, window: Window, rows: Mapping[str, Rows]) -> None:
        with ExitStack() as stack:
            if not self.tables.runs_custom_code and (size_bytes := large_bytes(rows.values())):
                row_bytes = size_bytes // max(1, sum(each.num_rows for each in rows.values()))
                targets = (self.tables.ready.writers[key].target for key in rows)
                keyed = [target.name for target in targets if target.mode.key]
                stack.enter_context(
                    self.database.sessions.large_window(connection, row_bytes, keyed)
                )
            self.tables.write(connection, rows, window, self._own_rows(window))

    def _finish(self, connection: Connection, window: Window, staged: Staged) -> None:
        written = {}
        if self.context.batch_run:
            written = self.tables.fingerprints(connection, staged.rows, window)
        move = window, self.tables.identity(), self.context.run_id, written
        if self.ledger.finish(connection, *move, redo=self.redo) != 1:
            outcome = "rolled back the sink's transaction. Remove that. Nothing was written."
            raise self._ended(window, outcome)

    def _own_rows(self, window: Window) -> Mapping[str, Any] | None:
        """Return what is known of the rows that this ledger wrote for the window, if it did."""
        if self.redo:
            return self.ledger.written or {}
        return {} if window.id <= self.ledger.notes.reached else None

    def _check_order(self, connection: Connection, window: Window) -> None:
        """Keep a run from replacing, without a word, what runs that began later have written."""
        modes = self.tables.modes if self.context.batch_run else []
        whole = [name for name, mode in modes if isinstance(mode, Overwrite) and not mode.by]
        keyed = [name for name, mode in modes if self.redo and mode.key and not mode.order_by]
        later = self.ledger.later_runs(connection, window.id) if whole or keyed else 0
        sink = self.context.sink
        if later and whole:
            reason = f"it has the rows of a run that began after this one ({later} in all)"
            remedy = "Skip this run. To replace the newer rows anyway, pass a new value as run=."
            raise OverwriteRefused(sink=sink, table=str(whole[0]), reason=reason, remedy=remedy)
        if later:
            warn(RedoOfOlderRun.of(sink, f"table {keyed[0]}", later))

    def _handle_failure(self, window: Window, staged: Staged, error: Exception) -> None:
        """Handle a failure before COMMIT: commit without the rejected rows, or raise."""
        if isinstance(error.__cause__, KeyboardInterrupt):  # DuckDB wraps it in a RuntimeError.
            raise KeyboardInterrupt from error
        if self._sifts(error, staged):
            try:
                sifted = self._sifted(window, staged)
            except (
                sql.exc.DBAPIError,
                DatabaseUnavailable,
                NeedsMemory,
                NeedsSmallerStatements,
            ) as failure:
                self.connections.drop()
                error = failure
            else:
                self.hold(window, sifted)
                return
        if isinstance(error, NeedsMemory | NeedsSmallerStatements):
            named = words().numbered(window.id, self.context.sink)
            means = "more memory" if isinstance(error, NeedsMemory) else "smaller statements"
            logger.info("Sink %s: writing %s with %s.", self.context.sink, named, means)
            self.hold(window, staged)
            return
        if isinstance(error, KitWarning | NotHeld) or (
            isinstance(error, KitError) and not error.passing
        ):
            raise error
        trouble = self.connections.trouble(error)
        if trouble is not None and not trouble.transient:
            self.connections.raise_if_known(error)
        raise self._not_held(window, error) from error

    def _sifts(self, error: Exception, staged: Staged) -> bool:
        """Return whether moving rows to the dead-letter table could avoid this error."""
        return self._is_data_error(error) and self.letters is not None and not staged.sifted

    def _is_data_error(self, error: Exception | None) -> bool:
        if not isinstance(error, sql.exc.DBAPIError) or self.connections.trouble(error):
            return False
        return self.database.errors.is_data_error(error)

    def _sifted(self, window: Window, staged: Staged) -> Staged:
        """Separate accepted from rejected rows by trial writes that are rolled back."""
        assert self.letters is not None
        staged, trial = self.tables.deletes_first(staged), partial(self._trial, window)
        return sift_window(staged, trial, self.tables.name, self.letters.most, self.context.sink)

    def _trial(self, window: Window, rows: Mapping[str, Rows], deferred: bool) -> str | None:
        connection, transaction = self.connections.begin()
        try:
            if not self._fill_spare_table(connection, window, rows):
                self._write_rows(connection, window, rows)
            if deferred:
                self.database.transactions.check_deferred(connection)
        except sql.exc.DBAPIError as error:
            if self._is_data_error(error):
                return one_line(redacted(error.orig))
            raise
        finally:
            transaction.rollback()
        return None

    def _resolve(self, window: Window, error: Exception | None) -> None:
        """Find out the outcome of a commit by reading the ledger on a new connection."""
        self.connections.drop()
        if self.context.redo:
            raise self._not_replaced(window, error) from error
        sink = self.context.sink
        logger.warning(
            "Sink %s: the commit of %s was not confirmed. Reading the ledger.",
            sink,
            words().numbered(window.id, sink),
        )
        try:
            found = self.held()
        except Exception as unreadable:  # noqa: BLE001 (whatever hides the answer)
            reason = redacted(unreadable)
            self.failure = f"window {window.id}: {reason}"
            raise CommitUnknown(sink=sink, window_id=window.id, reason=reason) from (
                error or unreadable
            )
        if found is not None and found.run_id == UNFINISHED:
            raise self._unfinished(window)
        verdict = judge_commit(
            window, self.context.run_id, self.tables.identity(), found, redo=self.redo
        )
        if verdict is Verdict.NOT_HELD:
            raise self._not_held(window, error) from error
        if verdict is Verdict.FENCED:
            if found is not None and self._went_back(found, window):
                raise CommitsLost(
                    sink=sink,
                    database=self.connections.name,
                    expected=self._seen,
                    found=found.window_id,
                ) from error
            evidence = f"the ledger of sink {sink} is at {_position(found, sink)}"
            before = words().numbered(window.id - 1, sink)
            raise self.fenced(f"{evidence}, not at {before}") from error

    def _not_replaced(self, window: Window, error: Exception | None) -> KitError:
        """Explain a redo's failure. An unknown outcome may stay so, since a redo is repeatable."""
        sink = self.context.sink
        if error is not None:
            self.failure = f"window {window.id}: {redacted(error)}"
            return CommitUnknown(sink=sink, window_id=window.id, reason=redacted(error))
        number = self.connections.run(self.ledger.redo_number, reads=True)
        if number > self.context.redo:
            return self.fenced(f"its redo {number} has reached sink {sink}")
        if not window.is_in(found := self.held(), self.tables.identity()):
            return self.fenced(f"the ledger of sink {sink} is at {_position(found, sink)}")
        return self._not_held(window, None)

    def _unfinished(self, window: Window) -> TransactionEnded:
        outcome = (
            "committed in the middle of an earlier attempt, so a part of the rows may be stored."
            " Undo that part, and remove what commits, such as TRUNCATE in a procedure. Then allow"
            f" a new attempt with: {self.connections.run(self.ledger.unmark_sql, reads=True)}"
        )
        return self._ended(window, outcome)

    def _ended(self, window: Window, outcome: str) -> TransactionEnded:
        sink = self.context.sink
        return TransactionEnded(sink=sink, window_id=window.id, what="your code", outcome=outcome)

    def _went_back(self, found: Held, window: Window) -> bool:
        ours = (found.log_id, found.identity) == (window.log_id, self.tables.identity())
        return ours and found.window_id < self._seen and not self.database.in_file

    def fenced(self, evidence: str) -> Fenced:
        """Build the error that says that another driver is running this pipeline."""
        return Fenced(pipeline=self.context.pipeline, evidence=evidence)

    def _not_held(self, window: Window, error: Exception | None) -> NotHeld:
        reason = redacted(getattr(error, "orig", None) or error or "the ledger did not move")
        sink, choices = self.context.sink, []
        if isinstance(error, DatabaseUnavailable):
            reason = f"{self.connections.name} is unavailable: {error.values['reason']}"
            choices.append((str(error.values["remedy"]).rstrip("."), ""))
        elif error is not None and (trouble := self.connections.trouble(error)):
            choices.append((trouble.remedy.rstrip("."), ""))
        if self._is_data_error(error) and self.tables.mirrors:
            advice = "If the table is a mirror, drop that constraint or index in it, and run again"
            choices.append((f"{advice}. {SEE_EXISTING}", ""))
        elif self._is_data_error(error) and not self.tables.runs_custom_code:
            choices.append((f"Correct or filter the rows {words().in_transform}", ""))
            if self.letters is None:
                choices.append(('Or set rejected rows aside with dead_letters="rejected"', ""))
            if _DUPLICATE.search(reason):
                advice = f"Or keep the newest row of each key with {words().upsert}"
                choices.append(change_of_mode(advice, sink, window))
                if all(mode.name == "append" for _, mode in self.tables.modes):
                    choices.append((f"Or leave them out with {words().ignore_conflicts}", ""))
        where = [note for note in getattr(error, "__notes__", ()) if note.startswith(IN_TABLE)]
        shown = ": ".join([*where, one_line(reason)])
        values = {"sink": sink, "window_id": window.id, "reason": shown}
        writers = self.tables.ready.writers.values()
        if self._is_data_error(error) and any(each.target.has_source_key for each in writers):
            values["outgrown"] = True
        if self.tables.runs_custom_code and not self._is_trouble(error):
            values["in_own_code"] = True
        refusal = NotHeld(choices=choices, refuses_rows=self._is_data_error(error), **values)
        return refusal.fixed_by(*self._fixes(reason) if refusal.refuses_rows else ())

    def _is_trouble(self, error: Exception | None) -> bool:
        """Tell whether the database is away, busy or full, whatever statement it was given."""
        if error is None or isinstance(error, KitError):
            return True
        return self.connections.trouble(error) is not None

    def _fixes(self, reason: str) -> Iterator[Fix]:
        """Yield the arguments with which the rows that the database has refused do not stop."""
        if self.tables.mirrors or self.tables.runs_custom_code:
            return
        writers = list(self.tables.ready.writers.values())
        if _DUPLICATE.search(reason) and not (self.tables.names or self.tables.template):
            [writer] = writers
            if writer.target.mode.name == "append":
                keys = []
                with suppress(KitError):
                    find = partial(writer.target.keys_among, columns=writer.kinds)
                    keys = self.connections.run(find, reads=True)
                if len(keys) == 1:
                    upsert = {"mode": "upsert", "key": keys[0]}
                    yield Fix("replace the stored row of each key", target=upsert)
                yield Fix("leave out the rows of known keys", target={"on_conflict": "ignore"})
        if self.letters is None:
            yield SET_ASIDE


def _row_count(staged: Staged) -> int:
    return staged.appended + sum(rows.num_rows for rows in staged.rows.values())


def _position(found: Held | None, sink: str) -> str:
    if found is None:
        return "no row"
    where = f"{found.identity.target}, {found.identity.mode}"
    return f"{words().numbered(found.window_id, sink)} of {words().driver} {found.run_id} ({where})"
