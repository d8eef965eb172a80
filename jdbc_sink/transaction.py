"""Commits a window's rows and the sink's ledger row in one transaction.

    1. BEGIN.
    2. Move the ledger's row from window n-1 to n, by a compare-and-set (ledgers/ledger.py).
    3. Write the rows, unless step 2 has found the ledger elsewhere.
    4. COMMIT.

The database stores both the rows and the ledger's row, or neither (I3). So the ledger always says
whether the rows of a window are there:

    Step 2 matches no row       Roll back, and read the ledger to find out who has moved it.
    An error before COMMIT      Nothing is stored. The window can be tried again.
    COMMIT gets no answer       It may have taken effect. Read the ledger on a new connection.
    That read fails too         The outcome is unknown. The sink refuses all further work (I7).
    The driver is killed        The next run reads the ledger. It repeats window n if the ledger is
                                at n-1, and goes on if the ledger is at n.
"""

from __future__ import annotations

import logging
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Protocol

import sqlalchemy as sql

from jdbc_sink.errors import CommitsLost, TransactionEnded
from jdbc_sink.ledgers.ledger import UNFINISHED, Verdict, judge_commit
from windowed_base.clients.urls import redacted
from windowed_base.messages.caller import sink_phrase, words
from windowed_base.messages.errors import CommitUnknown, Fenced, KitError, NotHeld

if TYPE_CHECKING:
    from collections.abc import Mapping

    from sqlalchemy import Connection

    from jdbc_sink.connections import Begun, Connections
    from jdbc_sink.databases.base import Database
    from jdbc_sink.ledgers.ledger import Ledger
    from windowed_base.contracts import SinkContext
    from windowed_base.model.window import Window
    from windowed_base.model.wiring import Held, SinkIdentity

logger = logging.getLogger(__name__)


class Attempt(Protocol):
    """One attempt to write the staged rows of a window. runs/attempt.py implements it.

    Attributes:
        window: The window, as the log has recorded it.
        row_count: The number of its rows.
        replaces_rows: The sink has committed this window before. Either a redo replaces a past
            window, or a rewrite replaces a batch run.
        moves_ledger_last: Step 2 only marks the ledger's row, which moves after the rows are
            written. This shows whether the user's own SQL has ended the transaction in between.
    """

    window: Window
    row_count: int
    replaces_rows: bool
    moves_ledger_last: bool

    def write_rows(self, connection: Connection) -> None:
        """Write the rows and the rejects, without committing."""

    def describe_rows(self, connection: Connection) -> Mapping[str, Any]:
        """Return what the ledger notes about the written rows, if it moves last."""

    def finish_writing(self, connection: Connection) -> None:
        """Run the statements that must come just before COMMIT."""

    def plan_retry(self, error: Exception) -> Attempt:
        """After an error before COMMIT, return an attempt that may avoid the error, or raise."""

    def explain_failure(self, error: Exception | None) -> NotHeld:
        """Return the error which says that the window is not committed, and what to do."""

    def note_commit(self) -> None:
        """Learn that the window is committed."""


class Committer:
    """Commits the windows of one run of one sink.

    Attributes:
        failure: Why the outcome of a commit is unknown. Once it is set, the sink refuses all work.
    """

    def __init__(
        self,
        *,
        context: SinkContext,
        connections: Connections,
        database: Database,
        ledger: Ledger,
        identity: SinkIdentity,
    ) -> None:
        self.failure: str | None = None
        self._context = context
        self._connections = connections
        self._database = database
        self._ledger = ledger
        self._identity = identity
        self._is_commit_sent = False
        # The newest window at which this run has seen the ledger.
        self._newest_window_id = -1

    def read_ledger(self) -> Held | None:
        """Return the sink's ledger row. Unless only observing, wait for a commit in flight."""
        read = partial(self._ledger.read, locked=not self._context.observes)
        held = self._connections.run(read, reads=True)
        if held is not None:
            self._newest_window_id = max(self._newest_window_id, held.window_id)
        return held

    def commit(self, attempt: Attempt, begun: Begun | None = None) -> None:
        """Commit a window. If this returns, the database has the window's rows exactly once.

        Args:
            attempt: The window with its rows.
            begun: A connection and its open transaction, if the rows were written as they arrived.

        Raises:
            NotHeld: Nothing was committed, and the window can be tried again.
            Fenced: Another driver has moved the ledger.
            CommitUnknown: The COMMIT got no answer, and the ledger cannot be read.
        """
        window = attempt.window
        self._is_commit_sent = False
        try:
            is_committed = self._run_transaction(attempt, begun)
        except Exception as error:  # noqa: BLE001 (each way either raises or ends with a commit)
            # Closing the connection rolls back whatever is still open.
            self._connections.drop()
            if not self._is_commit_sent:
                self.commit(attempt.plan_retry(error))
                return
            self._resolve(attempt, error)
        except BaseException:
            # Interrupted. Only a new run can find out whether the COMMIT took effect (I7).
            self._connections.drop()
            if self._is_commit_sent:
                self.failure = f"window {window.id}: the run was stopped during the commit"
            raise
        else:
            if not is_committed:
                self._resolve(attempt, None)
        self._newest_window_id = window.id
        attempt.note_commit()

    # ------------------------------------------------------------------------
    # The transaction

    def _run_transaction(self, attempt: Attempt, begun: Begun | None) -> bool:
        """Take the four steps. Return False, after a rollback, if the ledger has not moved."""
        if begun is None:
            # No row is written yet, so steps 1 and 2 can be repeated while the server is away.
            first_steps = partial(self._begin_and_advance, attempt)
            begun, has_moved = self._connections.retry_on_outage(first_steps)
        else:
            has_moved = self._advance_or_roll_back(attempt, begun)
        connection, transaction = begun
        try:
            if not has_moved:
                return False
            # `watching` only tells the user when a statement takes long.
            with self._connections.watching(attempt.row_count):
                attempt.write_rows(connection)
                if attempt.moves_ledger_last:
                    self._move_marked_ledger(attempt, connection)
                attempt.finish_writing(connection)
                # From here on, an error no longer proves that nothing was stored.
                self._is_commit_sent = True
                transaction.commit()
            return True
        finally:
            if transaction.is_active:
                # If this fails, closing the connection rolls back.
                with suppress(Exception):
                    transaction.rollback()

    def _begin_and_advance(self, attempt: Attempt) -> tuple[Begun, bool]:
        begun = self._connections.begin()
        return begun, self._advance_or_roll_back(attempt, begun)

    def _advance_or_roll_back(self, attempt: Attempt, begun: Begun) -> bool:
        """Take step 2, and return whether the ledger's row has moved."""
        connection, transaction = begun
        try:
            with self._connections.watching():
                return self._advance(attempt, connection)
        except BaseException as error:
            with suppress(Exception):
                transaction.rollback()
            if not isinstance(error, sql.exc.DBAPIError):
                raise
            # An outage, a lock timeout or a missing right has an error of its own.
            self._connections.raise_if_known(error)
            if not self._database.errors.is_write_conflict(error):
                raise
            # Another driver updated the row first. Some databases report that as an error.
            return False

    def _advance(self, attempt: Attempt, connection: Connection) -> bool:
        window = attempt.window
        run_id = UNFINISHED if attempt.moves_ledger_last else self._context.run_id
        # This is 0, except in a run of `windowed redo`, which replaces past windows.
        redo_number = self._context.redo
        if redo_number:
            return self._ledger.advance_redo(
                connection, window, self._identity, run_id, redo_number
            )
        return self._ledger.advance(
            connection, window, self._identity, run_id, is_rewrite=attempt.replaces_rows
        )

    def _move_marked_ledger(self, attempt: Attempt, connection: Connection) -> None:
        written = attempt.describe_rows(connection)
        run_id = self._context.run_id
        has_moved = self._ledger.finish(
            connection,
            attempt.window,
            self._identity,
            run_id,
            written,
            is_rewrite=attempt.replaces_rows,
        )
        if not has_moved:
            outcome = "rolled back the sink's transaction. Remove that. Nothing was written."
            raise self._blame_own_code(attempt.window, outcome)

    # ------------------------------------------------------------------------
    # Finding out what has happened

    def _resolve(self, attempt: Attempt, error: Exception | None) -> None:
        """Read the ledger on a new connection. Return only if this run has committed the window.

        `error` is that of the COMMIT, or None if step 2 has matched no row.
        """
        window = attempt.window
        self._connections.drop()
        if self._context.redo:
            raise self._explain_failed_redo(attempt, error) from error
        sink = self._context.sink
        logger.warning(
            "Sink %s: the commit of %s was not confirmed. Reading the ledger.",
            sink,
            words().numbered(window.id, sink),
        )
        try:
            # The server may still be working on the COMMIT. The read waits for its lock on the row.
            held = self.read_ledger()
        except Exception as read_error:  # noqa: BLE001 (whatever hides the answer)
            raise self._give_up(window, read_error) from (error or read_error)
        if held is not None and held.run_id == UNFINISHED:
            raise self._explain_partial_commit(window)
        run_id = self._context.run_id
        verdict = judge_commit(
            window, run_id, self._identity, held, is_rewrite=attempt.replaces_rows
        )
        if verdict is Verdict.NOT_HELD:
            raise attempt.explain_failure(error) from error
        if verdict is Verdict.FENCED:
            raise self._explain_moved_ledger(window, held) from error

    def _give_up(self, window: Window, error: Exception) -> CommitUnknown:
        """Refuse all further work, and return the error to raise."""
        reason = redacted(error)
        self.failure = f"window {window.id}: {reason}"
        return CommitUnknown(sink=self._context.sink, window_id=window.id, reason=reason)

    # ------------------------------------------------------------------------
    # The errors

    def fenced(self, evidence: str) -> Fenced:
        """Build the error that says that another driver is running this pipeline."""
        return Fenced(pipeline=self._context.pipeline, evidence=evidence)

    def _explain_moved_ledger(self, window: Window, held: Held | None) -> KitError:
        sink = self._context.sink
        if held is not None and self._has_lost_commits(window, held):
            return CommitsLost(
                sink=sink,
                database=self._connections.name,
                expected=self._newest_window_id,
                found=held.window_id,
            )
        expected = words().numbered(window.id - 1, sink)
        return self.fenced(f"{self._describe_ledger(held)}, not at {expected}")

    def _has_lost_commits(self, window: Window, held: Held) -> bool:
        """Tell whether a server has gone back, as after a failover to a replica that was behind."""
        is_ours = (held.log_id, held.identity) == (window.log_id, self._identity)
        is_older = held.window_id < self._newest_window_id
        return is_ours and is_older and not self._database.in_file

    def _explain_failed_redo(self, attempt: Attempt, error: Exception | None) -> KitError:
        """An unknown outcome may stay unknown here, because a redo can be repeated."""
        if error is not None:
            return self._give_up(attempt.window, error)
        stored_number = self._connections.run(self._ledger.redo_number, reads=True)
        if stored_number > self._context.redo:
            sink = sink_phrase(self._context.sink)
            return self.fenced(f"its redo {stored_number} has reached {sink}")
        held = self.read_ledger()
        if not attempt.window.is_in(held, self._identity):
            return self.fenced(self._describe_ledger(held))
        return attempt.explain_failure(None)

    def _explain_partial_commit(self, window: Window) -> TransactionEnded:
        statement = self._connections.run(self._ledger.unmark_sql, reads=True)
        outcome = (
            "committed in the middle of an earlier attempt, so a part of the rows may be stored."
            " Undo that part, and remove what commits, such as TRUNCATE in a procedure. Then allow"
            f" a new attempt with: {statement}"
        )
        return self._blame_own_code(window, outcome)

    def _blame_own_code(self, window: Window, outcome: str) -> TransactionEnded:
        sink = self._context.sink
        return TransactionEnded(sink=sink, window_id=window.id, what="your code", outcome=outcome)

    def _describe_ledger(self, held: Held | None) -> str:
        sink = self._context.sink
        position = "no row"
        if held is not None:
            window = words().numbered(held.window_id, sink)
            identity = f"{held.identity.target}, {held.identity.mode}"
            position = f"{window} of {words().driver} {held.run_id} ({identity})"
        return f"the ledger of {sink_phrase(sink)} is at {position}"
