"""Checks of arguments that all connectors share. Each raises BadArgument."""

from __future__ import annotations

from typing import Any

from windowlog.errors import BadArgument


def check_choice(argument: str, value: Any, choices: tuple[str, ...]) -> str:
    """Accept one of the choices."""
    if not isinstance(value, str) or value not in choices:
        allowed = f"Supported values: {', '.join(map(repr, choices))}"
        raise BadArgument(argument=argument, value=value, allowed=allowed)
    return str(value)


def check_number(argument: str, value: Any, low: float, high: float) -> float:
    """Accept a number from `low` to `high`. It must be an int if `low` is one."""
    kind = int if isinstance(low, int) else int | float
    if isinstance(value, bool) or not isinstance(value, kind) or not low <= value <= high:
        what = "a whole number" if isinstance(low, int) else "a number of seconds"
        allowed = f"Pass {what} from {low:.0f} to {high:.0f}"
        raise BadArgument(argument=argument, value=value, allowed=allowed)
    return value


def check_count(argument: str, value: Any, high: int | None = None) -> int:
    """Accept a whole number from 1 to `high`, if there is such a limit."""
    if high is not None:
        return int(check_number(argument, value, 1, high))
    if isinstance(value, bool) or not isinstance(value, int) or value < 1:
        raise BadArgument(
            argument=argument, value=value, allowed="Pass a whole number of 1 or more"
        )
    return value


def check_window_records(records: Any, rows: Any, default: int, high: int | None = None) -> int:
    """Accept an input's limit as max_records_per_window=, as max_rows_per_window=, or as both."""
    given = {"max_records_per_window": records, "max_rows_per_window": rows}
    counts = {check_count(name, one, high) for name, one in given.items() if one is not None}
    if len(counts) > 1:
        allowed = f"max_records_per_window={records!r} sets the same limit. Pass only one of them"
        raise BadArgument(argument="max_rows_per_window", value=rows, allowed=allowed)
    return counts.pop() if counts else default
