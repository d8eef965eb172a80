"""The connection of a ChangeInput, and its replication slot."""

from __future__ import annotations

import logging
import re
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass, field, replace
from typing import Any, NamedTuple, TypeVar
from uuid import uuid4

import sqlalchemy as sql

from connectors.table.changes.position.coverage import visibility_test
from connectors.table.changes.position.state import Position, lsn_text
from connectors.table.changes.slot.stream import NoReplication, Session, Stream
from connectors.table.databases.postgresql import fix_settings, sent_encoding
from connectors.table.errors import ChangesLost, ChangesRefused, SlotLeftBehind
from connectors.table.link import Link
from windowlog.access.sql.server_errors import RIGHTS, Trouble
from windowlog.errors import pipeline_command, tell, warn
from windowlog.retry import Backoff

logger = logging.getLogger(__name__)

_Result = TypeVar("_Result")
# Without row_security=off, a policy would hide rows from the copy without an error.
_SETTINGS = sql.text(
    "SELECT set_config('client_encoding', 'UTF8', true), set_config('row_security', 'off', true)"
)
# The ordinary connection waits while a large transaction arrives on the other.
_MAY_IDLE = "SET LOCAL idle_in_transaction_session_timeout = 0"
_SERVER = sql.text(
    "SELECT current_setting('wal_level') AS wal_level, pg_is_in_recovery() AS is_standby,"
    " current_setting('server_version_num')::int / 10000 AS version,"
    " quote_ident(current_user) AS role"
)
_SLOT = sql.text(
    "SELECT confirmed_flush_lsn - '0/0', restart_lsn - '0/0', wal_status = 'lost',"
    " plugin = 'pgoutput' AND database = current_database(), active_pid,"
    " pg_current_wal_flush_lsn() - '0/0', pg_walfile_name(pg_current_wal_flush_lsn())"
    " FROM pg_replication_slots WHERE slot_name = :slot"
)
_FAILS_OVER = sql.text("SELECT failover FROM pg_replication_slots WHERE slot_name = :slot")
# What `begin` and the user's engine have set, by which a stream must print its values too.
_SET = sql.text(
    "SELECT name, setting FROM pg_settings WHERE source = 'session' AND name !~ '^transaction_'"
)
_SIMILAR = sql.text(
    "SELECT slot_name FROM pg_replication_slots WHERE database = current_database()"
    " AND slot_name <> :slot AND slot_name ~ :pattern AND NOT active"
)
_HAS_FREE_SLOT = sql.text(
    "SELECT current_setting('max_replication_slots')::int > count(*) FROM pg_replication_slots"
)
# The server checks the right to replicate before it looks at the arguments.
_PEEK_NOTHING = sql.text("SELECT pg_logical_slot_peek_binary_changes(NULL, NULL, NULL)")
_PUBLICATION = sql.text("SELECT true FROM pg_publication WHERE pubname = :name")
_CLOCK = sql.text("SELECT extract(epoch FROM clock_timestamp()) * 1000000")
_NEW_XID = sql.text("SELECT pg_current_xact_id()::text")
_OLDEST_XID = sql.text("SELECT pg_snapshot_xmin(pg_current_snapshot())::text")
# FETCH counts rows. A NULL follows a message for each 2 KiB of it, so that it also limits bytes.
_PEEK = (
    "DECLARE {cursor} NO SCROLL CURSOR FOR SELECT CASE n WHEN 0 THEN data END FROM (SELECT data,"
    " generate_series(0, length(data) / 2048) AS n FROM pg_logical_slot_peek_binary_changes("
    "'{slot}', '{end}', {limit}, 'proto_version', '1', 'publication_names', '{publication}')) AS m"
)
_FETCH = "FETCH 5000 FROM {cursor}"
# A peek decodes this many messages before it sends the first.
_PEEKED_MAX = 200_000
_IN_USE = Trouble(
    True,
    "Stop the other driver or program that reads this slot, or raise lock_wait_s. If it hangs, end"
    " its session with SELECT pg_terminate_backend(PID).",
)
_STILL_OPEN = Trouble(True, "Run again when it has ended, or raise lock_wait_s.")
_NO_FREE_SLOT = Trouble(False, "Drop a slot that nobody reads, or raise max_replication_slots.")
MIGRATING = "A migration may hold the lock. Run again when it has ended, or raise lock_wait_s."
_VERSION_MIN, _FAILOVER_FROM = 14, 17
# The names that an input gives its own slots. An administrator's slot is never altered.
_OWN_SLOT = re.compile(r"windowed_\w*_[0-9a-f]{8}")
# After a refused replication connection, the slot is peeked at for this long.
_STREAM_AGAIN_S = 60.0
# The session of a job that has just ended may still hold the slot.
_FREED_S = 1.0
_POLL_S = 0.01


class Slot(NamedTuple):
    """A replication slot.

    Attributes:
        restart_lsn: The server keeps its log from here on.
        pid: The server's process that reads the slot.
        end_lsn: The end of the log on disk, which is on this `timeline`.
    """

    confirmed_lsn: int
    restart_lsn: int
    is_lost: bool
    pid: int | None
    end_lsn: int
    timeline: int


@dataclass
class Messages:
    """The messages of whole transactions. The attributes are set when their block has ended.

    Attributes:
        is_cut: Whether they ended before the place that was asked for.
        waiting: What has held the rest back.
    """

    found: Iterator[bytes]
    is_cut: bool = False
    waiting: list[str] = field(default_factory=list)

    def __iter__(self) -> Iterator[bytes]:
        return self.found


class Server(Link):
    """A connection whose errors name the statement that grants a missing right.

    Attributes:
        role: The user, as SQL. It is known after the first request, and so is the `version`.
        filling_count: How many messages filled the last window, or 0 if it had room for more.
        declares: As in `Source`, for all tables.
        in_run: Whether the slot is held, and read as a stream. Otherwise it is only peeked at.
        timeline: That of the server's log, when the slot was last made or checked.
    """

    def __init__(self, engine: sql.Engine, wait_s: float) -> None:
        super().__init__(engine, wait_s, self._check)
        self.role, self.version = "", 0
        self.filling_count = 0
        self.declares = True
        self.in_run = False
        self.timeline: int | None = None
        self._grant: Callable[[], str] | None = None
        self._stream: Stream | None = None
        self._streamed: tuple[str, str, bool] | None = None
        self._stream_due_s = 0.0
        self._was_shared = False
        self._checked_timelines: tuple[int, int] | None = None

    def _check(self, connection: sql.Connection) -> None:
        connection.execution_options(isolation_level="READ COMMITTED")
        found = connection.execute(_SERVER).one()
        self.role, self.version = found.role, found.version
        if found.version < _VERSION_MIN:
            reason = f"it is PostgreSQL {found.version}"
            raise self.refused(reason, f"Upgrade it to {_VERSION_MIN} or later, or use TableInput.")
        if found.is_standby:
            raise self.refused("it is a standby", "Point the URL at the primary.")
        if found.wal_level != "logical":
            remedy = "Run ALTER SYSTEM SET wal_level = logical, and restart the server."
            raise self.refused(f"its wal_level is {found.wal_level}", remedy)

    def _trouble(self, error: BaseException, reason: str) -> Trouble:
        if re.search("replication slot .* (is active|already exists)", reason):
            self._was_shared = True
            return _IN_USE
        if "all replication slots are in use" in reason:
            return _NO_FREE_SLOT
        if "row-level security" in reason:
            return Trouble(False, f"Have an administrator run: ALTER ROLE {self.role} BYPASSRLS")
        trouble = super()._trouble(error, reason)
        if trouble.lock:
            return replace(trouble, remedy=MIGRATING)
        if trouble is RIGHTS and self._grant is not None:
            return Trouble(False, f"Have an administrator run: {self._grant()}")
        return trouble

    @contextmanager
    def needing(self, grant: Callable[[], str]) -> Iterator[None]:
        """Answer a missing right in the block with this statement."""
        before, self._grant = self._grant, grant
        try:
            yield
        finally:
            self._grant = before

    def begin(self, connection: sql.Connection) -> None:
        """Fix how values are printed in this transaction."""
        fix_settings(connection, self._wait_s, declares=self.declares)
        connection.execute(_SETTINGS)

    def ask(
        self, action: str, work: Callable[[sql.Connection], _Result], *, commits: bool = False
    ) -> _Result:
        """Like `run`, with the settings of `begin`."""

        def attempt(connection: sql.Connection) -> _Result:
            self.begin(connection)
            return work(connection)

        return self.run(action, attempt, commits=commits)

    def ask_slot(self, action: str, work: Callable[[sql.Connection], _Result]) -> _Result:
        """Like `ask`, for work that needs the right to replicate."""
        with self.needing(lambda: f"ALTER ROLE {self.role} REPLICATION"):
            return self.ask(action, work)

    def flushed_lsn(self) -> int:
        """Return the end of the log that is on disk, up to which changes can be read."""
        return self.run("read the log's position", lambda each: end_lsn(each, "flush"))

    def clock_us(self) -> int:
        """Return the time of the clock that stamps the commits, in microseconds since 1970."""
        return int(self.run("read the clock", lambda each: each.scalar(_CLOCK)))

    def flush(self) -> int:
        """Wait until all that queries have seen is on disk, and return where that ends.

        A commit with synchronous_commit=off is visible earlier, and a crash takes it back.
        """
        lsn = self.run("read the log's position", lambda each: end_lsn(each, "insert"))
        if self.flushed_lsn() < lsn:
            self._new_xid()  # the server flushes its log up to each commit
        while self.flushed_lsn() < lsn:
            time.sleep(_POLL_S)
        return lsn

    def _new_xid(self) -> int:
        found = self.run("start a transaction", lambda each: each.scalar(_NEW_XID), commits=True)
        return int(found)

    def _await_open_transactions(self) -> None:
        """The changes of one that is older than the publication cannot be decoded."""
        xid, backoff = self._new_xid(), Backoff(self._wait_s, self.name, logger)
        reason = "a transaction that has written is still open, and the slot must begin after it"
        while int(self.run("list the open transactions", lambda c: c.scalar(_OLDEST_XID))) < xid:
            self._pause_or_raise(backoff, _STILL_OPEN, "create the slot", reason)

    def refused(self, reason: str, remedy: str) -> ChangesRefused:
        """Build ChangesRefused."""
        return ChangesRefused(input=self.input, database=self.name, reason=reason, remedy=remedy)

    def lost(self, reason: str, table: str | None = None, first: str = "") -> ChangesLost:
        """Build ChangesLost, for one table or for all. `first` must be done before the copy."""
        to, what = (f"copy:{table}", f"table {table}") if table else ("beginning", "all tables")
        command = pipeline_command("reset", self.input, "--to", to)
        values = {"input": self.input, "database": self.name, "reason": reason}
        return ChangesLost(choices=[(f"{first}copy {what} again", command)], **values)

    # ------------------------------------------------------------------------
    # The slot

    def slot(self, connection: sql.Connection, name: str) -> Slot | None:
        """Return the slot, or None if it does not exist or is still being created."""
        found = connection.execute(_SLOT, {"slot": name}).one_or_none()
        if found is not None and not found[3]:
            reason = f"slot {name} belongs to another database or plugin"
            raise self.refused(reason, "Pass another name as slot=.")
        if found is None or found[0] is None:
            return None
        confirmed, restart, is_lost, _, pid, end, file = found
        timeline = int(file[:8], 16)
        return Slot(int(confirmed), int(restart or 0), bool(is_lost), pid, int(end), timeline)

    def _usable_slot(self, connection: sql.Connection, name: str) -> Slot:
        slot = self.slot(connection, name)
        if slot is None:
            raise self.lost(f"slot {name} does not exist any more, as after a failover")
        if slot.is_lost:
            raise self.lost(f"the server has invalidated slot {name} (see max_slot_wal_keep_size)")
        return slot

    def check_slot(self, connection: sql.Connection, name: str, lsn: int) -> Slot:
        """Raise ChangesLost unless the slot has all changes from `lsn` on."""
        slot = self._usable_slot(connection, name)
        if slot.confirmed_lsn > lsn:
            reason = (
                f"another program or driver has moved slot {name} to"
                f" {lsn_text(slot.confirmed_lsn)}, past the position {lsn_text(lsn)}"
            )
            # A driver has logged what it confirms, and the next run finds that in the log.
            if self._was_shared or slot.pid not in (None, self._stream and self._stream.pid):
                raise self.unavailable(0, reason, "Run again, or stop the other one first.")
            raise self.lost(reason)
        if slot.end_lsn < lsn:
            raise self.lost(f"the server's log ends before the position {lsn_text(lsn)}")
        return slot

    def check_position(self, connection: sql.Connection, position: Position) -> Slot:
        """Like `check_slot`. After a failover, the server must also have all that was read."""
        slot = self.check_slot(connection, position.slot, position.lsn or 0)
        self.timeline = slot.timeline
        was, now = position.timeline, slot.timeline
        if was is None or was == now or (was, now) == self._checked_timelines:
            return slot
        remedy = "Its synchronized_standby_slots should name the standbys that may take over"
        try:
            with closing(Session(self.engine)) as session:
                end = session.timeline_ends(now).get(was, 0) if now > was else 0
        except NoReplication as refusal:
            tell(
                f"Input {self.input}: {self.name} has had a failover. Check the mirror with"
                f" `windowed compare`. Whether commits were lost is unknown, because {refusal}.",
                logger,
            )
        else:
            if end < position.seen_lsn:
                raise self.lost(
                    f"after a failover, the server lacks the log from {lsn_text(end)} to"
                    f" {lsn_text(position.seen_lsn)}, which was read already. {remedy}"
                )
        self._checked_timelines = was, now
        return slot

    def check_unused(self, name: str) -> None:
        """Raise ChangesRefused while a job reads the slot."""
        end_s = time.monotonic() + _FREED_S
        while (slot := self.run(f"read slot {name}", lambda c: self.slot(c, name))) and slot.pid:
            if time.monotonic() > end_s:
                reason = f"a running job is using slot {name} (server process {slot.pid})"
                raise self.refused(reason, "Stop the job first.")
            time.sleep(_POLL_S)

    def check_slot_rights(self, name: str, *, is_new: bool) -> None:
        """Raise what creating or reading the slot would, without touching any slot."""

        def work(connection: sql.Connection) -> None:
            with suppress(sql.exc.DataError), connection.begin_nested():
                connection.execute(_PEEK_NOTHING)
            if is_new and not (self.slot(connection, name) or connection.scalar(_HAS_FREE_SLOT)):
                raise self.refused("all replication slots are in use", _NO_FREE_SLOT.remedy)

        self.ask_slot("use a replication slot", work)

    def make_slot(self, name: str, similar: str) -> None:
        """Create the slot unless it is usable. This waits for the open transactions."""

        def work(connection: sql.Connection) -> list[str]:
            slot = self.slot(connection, name)
            if slot is not None and slot.is_lost:
                connection.execute(sql.select(sql.func.pg_drop_replication_slot(name)))
            if slot is None or slot.is_lost:
                more = ", failover => true" if self.version >= _FAILOVER_FROM else ""
                connection.exec_driver_sql(
                    f"SELECT pg_create_logical_replication_slot('{name}', 'pgoutput'{more})"
                )
            self.timeline = self._usable_slot(connection, name).timeline
            return list(connection.scalars(_SIMILAR, {"slot": name, "pattern": similar}))

        self._end_stream()
        self._await_open_transactions()
        for other in self.ask_slot(f"create slot {name}", work):
            text = (
                f"Input {self.input}: slot {other} in {self.name} belongs to a job of the same"
                " name with another log. Keep it if that job still runs at times, as a copy to"
                " another target may. Otherwise it fills the server's disk, so drop it"
                f" with: SELECT pg_drop_replication_slot('{other}')"
            )
            warn(SlotLeftBehind(text))

    def held_back_bytes(self, name: str) -> int:
        """Return how much of the log is kept for the slot, or raise ChangesLost."""
        slot = self.run(f"read slot {name}", lambda each: self._usable_slot(each, name))
        return max(0, slot.end_lsn - slot.restart_lsn)

    def copy_slot(self, name: str, copy: str) -> None:
        """Make a copy of the slot that ends with this connection."""
        self.ask_slot(f"copy slot {name}", lambda each: self._copy_slot(each, name, copy))

    def _copy_slot(self, connection: sql.Connection, name: str, copy: str) -> None:
        self._usable_slot(connection, name)
        made = sql.func.pg_copy_logical_replication_slot(name, copy, sql.true())
        connection.execute(sql.select(made))

    def removals(self, slot: str, publication: str | None) -> dict[str, str]:
        """Return the statements that drop those of the two that exist, by their description."""

        def work(connection: sql.Connection) -> dict[str, str]:
            found = {}
            if self.slot(connection, slot) is not None:
                found[f"slot {slot}"] = f"SELECT pg_drop_replication_slot('{slot}')"
            if connection.scalar(_PUBLICATION, {"name": publication}):
                found[f"publication {publication}"] = f"DROP PUBLICATION {publication}"
            return found

        return self.run(f"read slot {slot}", work)

    def execute(self, action: str, statement: str) -> None:
        """Run and commit a statement that an administrator may have to run instead."""
        # A colon in a name would begin a parameter.
        text = sql.text(statement.replace(":", r"\:"))
        with self.needing(lambda: statement):
            self.ask(action, lambda connection: connection.execute(text), commits=True)

    def advance(self, name: str, lsn: int) -> None:
        """Let the server delete its log before `lsn`. The next plan reports a slot's trouble."""

        def work(connection: sql.Connection) -> None:
            slot = self.slot(connection, name)
            if slot is not None and not slot.is_lost and slot.confirmed_lsn <= lsn:
                connection.exec_driver_sql(
                    f"SELECT pg_replication_slot_advance('{name}', '{lsn_text(lsn)}')"
                )

        if self._stream is None:
            self.ask_slot(f"advance slot {name}", work)
        else:
            self._stream.confirm(lsn)

    # ------------------------------------------------------------------------
    # Reading the slot

    @contextmanager
    def changes(
        self, connection: sql.Connection, start: Position, up_to: int, count_max: int
    ) -> Iterator[Messages]:
        """Offer the transactions from `start` to `up_to`, until they have so many messages.

        A run streams them. Where that is not possible, it peeks, which decodes the log again from
        the oldest open transaction on.
        """
        connection.exec_driver_sql(_MAY_IDLE)
        slot, refusal = self.check_position(connection, start), None
        try:
            stream = self._stream_from(connection, start, slot)
        except NoReplication as error:
            stream, refusal = None, error
        if stream is None:
            with self._peeked(connection, start, slot, up_to, count_max) as messages:
                yield messages
        else:
            messages = Messages(stream.read(up_to, count_max))
            yield messages
            messages.is_cut = stream.reached_lsn < up_to
            if stream.is_late:
                messages.waiting.append("the server, which decodes its log or waits for a standby")
        # Only a peek that has worked shows that the server was not simply away.
        if refusal is not None:
            if not self._stream_due_s:
                text = f"reads slot {start.slot} by queries, which costs the server more CPU"
                tell(f"Input {self.input} {text}, because {refusal}.", logger)
            self._stream_due_s = time.monotonic() + _STREAM_AGAIN_S

    def _stream_from(
        self, connection: sql.Connection, start: Position, slot: Slot
    ) -> Stream | None:
        lsn, wanted = start.lsn or 0, (start.slot, start.publication, self.declares)
        stream = self._stream
        if (
            stream
            and stream.continues_at(lsn)
            and (stream.pid, self._streamed) == (slot.pid, wanted)
        ):
            return stream
        self._end_stream()
        if not self.in_run or time.monotonic() < self._stream_due_s:
            return None
        settings = {row[0]: row[1] for row in connection.execute(_SET)}
        settings["client_encoding"] = sent_encoding(connection.connection.driver_connection)
        is_ours = self.version >= _FAILOVER_FROM and _OWN_SLOT.fullmatch(start.slot)
        fails_over = bool(is_ours and not connection.scalar(_FAILS_OVER, {"slot": start.slot}))
        with ExitStack() as opened:
            self._stream = stream = Stream(self.engine)
            opened.callback(self._end_stream)
            stream.start(start.slot, start.publication, lsn, settings, fails_over=fails_over)
            # The server would start at a slot that was moved meanwhile, without an error.
            slot = self.check_slot(connection, start.slot, lsn)
            if slot.pid != stream.pid:
                raise NoReplication("the URL leads to several servers. Point it at the primary")
            opened.pop_all()
        stream.confirm(slot.confirmed_lsn)
        self._streamed, self._was_shared = wanted, False
        return stream

    @contextmanager
    def _peeked(
        self, connection: sql.Connection, start: Position, slot: Slot, up_to: int, count_max: int
    ) -> Iterator[Messages]:
        name, lsn, count = start.slot, start.lsn or 0, 0
        if up_to <= lsn:
            yield Messages(iter(()))
            return
        if slot.pid is not None and not self.in_run:
            name = f"windowed_preview_{uuid4().hex}"
            self._copy_slot(connection, start.slot, name)
            self.check_slot(connection, start.slot, lsn)
        # Otherwise the server would decode a whole backlog of wide rows for each window.
        enough = 2 * self.filling_count or _PEEKED_MAX
        # In a preview, the slot may begin with messages that have been read.
        limit = min(count_max, _PEEKED_MAX, enough) if slot.confirmed_lsn == lsn else None

        def counted() -> Iterator[bytes]:
            nonlocal count
            for data in peek(connection, name, start.publication, up_to, limit):
                count += 1
                yield data

        messages = Messages(counted())
        yield messages
        messages.is_cut = limit is not None and count >= limit
        if name == start.slot:
            # A slot that was moved just before the peek would have left changes out.
            self.check_slot(connection, name, lsn)
        else:
            connection.execute(sql.select(sql.func.pg_drop_replication_slot(name)))

    def pass_over(self, start_lsn: int | None, end_lsn: int | None) -> None:
        """Note that the transactions between these places are not worth reading again."""
        if self._stream is not None and start_lsn is not None and end_lsn is not None:
            self._stream.pass_over(start_lsn, end_lsn)

    def decode_anew(self) -> None:
        """Begin a new session at the next read.

        If a transaction was writing while its table was published, some releases leave out the
        table's later changes for the rest of the session.
        """
        self._streamed = None

    def _end_stream(self) -> None:
        stream, self._stream = self._stream, None
        if stream is not None:
            stream.close()

    def close(self) -> None:
        """Free the slot, and close the connection."""
        self._end_stream()
        self.drop()
        self._stream_due_s, self._was_shared, self._checked_timelines = 0.0, False, None


def end_lsn(connection: sql.Connection, kind: str) -> int:
    """Return the log's position of this kind: "flush" or "insert"."""
    select = f"SELECT pg_current_wal_{kind}_lsn() - '0/0'"
    return int(connection.exec_driver_sql(select).scalar_one())


def visibility(connection: sql.Connection) -> Callable[[int], bool]:
    """Return a test of whether queries see a committed transaction already.

    A commit is in the log before it is visible, and for long if it waits for a standby.
    """
    return visibility_test(
        connection.exec_driver_sql("SELECT pg_current_snapshot()::text").scalar_one()
    )


def peek(
    connection: sql.Connection, slot: str, publication: str, lsn: int, limit: int | None
) -> Iterator[bytes]:
    """Yield the messages up to `lsn`, or up to the first commit after `limit` of them."""
    names = {"slot": slot, "publication": publication, "cursor": f"changes_{uuid4().hex}"}
    connection.exec_driver_sql(_PEEK.format(end=lsn_text(lsn), limit=limit or "NULL", **names))
    # The first FETCH decodes all messages.
    encoding = sent_encoding(connection.connection.driver_connection)
    connection.exec_driver_sql(f"SET LOCAL client_encoding = '{encoding}'")
    rows: Any = connection.exec_driver_sql(_FETCH.format(**names)).scalars().all()
    connection.exec_driver_sql("SET LOCAL client_encoding = 'UTF8'")
    while rows:
        yield from map(bytes, filter(None, rows))
        rows = connection.exec_driver_sql(_FETCH.format(**names)).scalars().all()
