"""Checks the arguments that both lake inputs have."""

from __future__ import annotations

from contextlib import suppress
from datetime import datetime
from typing import TypeAlias

from windowed_base.arguments import check_choice, check_count, check_dimension, check_flag
from windowed_base.contracts import InputContext, WindowLimits
from windowed_base.messages.errors import BadArgument
from windowed_base.model.width import DRIVER_WINDOW_BYTES
from windowed_base.rows.column_choice import ColumnChoice
from windowed_base.rows.modes import column_names

Start: TypeAlias = str | int | datetime
EARLIEST = "earliest"
LATEST = "latest"
_START_WORDS = {EARLIEST: EARLIEST, "beginning": EARLIEST, LATEST: LATEST, "end": LATEST}
_USUAL = WindowLimits(size_bytes=64 * 2**20, count=10_000_000)
_WIDEST_IN_TASKS = WindowLimits(size_bytes=2**36, count=2**33)
_WIDEST_IN_DRIVER = WindowLimits(size_bytes=DRIVER_WINDOW_BYTES, count=4 * _USUAL.count)


class Settings:
    """The checked arguments, which DeltaInput describes. Raises BadArgument."""

    def __init__(
        self,
        *,
        scope: str | None,
        key: object,
        assume_unique_key: object,
        on_change: str,
        start: object,
        columns: object,
        exclude_columns: object,
        rename: object,
        dimension: object,
        max_records_per_window: int | None,
        max_bytes_per_window: int | None,
        reader: str,
    ) -> None:
        self.key = column_names("key", key)
        check_flag("assume_unique_key", assume_unique_key)
        self.assume_unique_key = assume_unique_key
        if scope is None:
            scope = "all" if dimension else "changes" if self.key else "new"
        self.scope = check_choice("scope", scope, ("new", "changes", "all"))
        self.dimension = check_dimension(dimension, is_full=scope == "all", remedy="Remove scope=")
        self.on_change = check_choice("on_change", on_change, ("fail", "ignore"))
        self.start = parse_start("start", start)
        self.columns = column_names("columns", columns)
        if columns is not None and not self.columns:
            raise BadArgument(argument="columns", value=columns, allowed="Name at least one column")
        self.choice = ColumnChoice(exclude_columns, rename)
        self.reader = check_choice("reader", reader, ("auto", "driver", "executors"))
        self._has_users_limit = (max_records_per_window, max_bytes_per_window) != (None, None)
        self._limits = WindowLimits(
            size_bytes=_limit("max_bytes_per_window", max_bytes_per_window, _USUAL.size_bytes),
            count=_limit("max_records_per_window", max_records_per_window, _USUAL.count),
        )
        self._refuse_unused()

    def _refuse_unused(self) -> None:
        if self.key and self.scope != "changes":
            allowed = "Only changes are read with a key. Remove it, or give it to the sink alone"
            raise BadArgument(argument="key", value=list(self.key), allowed=allowed)
        if self.on_change != "fail" and self.scope != "new":
            allowed = "It applies only when appended rows are read. Remove it"
            raise BadArgument(argument="on_change", value=self.on_change, allowed=allowed)
        if self.start != EARLIEST and self.scope == "all":
            allowed = "The whole table is always read as it is now. Remove it"
            raise BadArgument(argument="start", value=self.start, allowed=allowed)

    def next_limits(self, context: InputContext) -> WindowLimits:
        """Return the limits of the next plan, which a cluster widens unless the user set one."""
        if self._has_users_limit or self.scope == "all":
            return self._limits
        widest = _WIDEST_IN_DRIVER if self.reader == "driver" else _WIDEST_IN_TASKS
        return context.widen(self._limits, widest)


def parse_start(argument: str, given: object) -> Start:
    """Return EARLIEST, LATEST, a version's number or a time. Each may be given as text."""
    start = given
    if isinstance(given, str):
        if given in _START_WORDS:
            return _START_WORDS[given]
        with suppress(ValueError):
            start = int(given) if given.isdigit() else datetime.fromisoformat(given)
    if type(start) is int and start >= 0:
        return start
    if isinstance(start, datetime) and start.utcoffset() is not None:
        return start
    ends = "'earliest', 'latest'" if argument == "start" else "'beginning', 'end'"
    allowed = f"Pass {ends}, a version's number, or a time with a zone, such as 2026-12-24T18:00Z"
    raise BadArgument(argument=argument, value=given, allowed=allowed)


def _limit(argument: str, given: int | None, default: int) -> int:
    return default if given is None else check_count(argument, given)
