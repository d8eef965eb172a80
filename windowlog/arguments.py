"""Checks of arguments that all connectors share. Each raises BadArgument."""

from __future__ import annotations

from typing import Any

from windowlog.errors import BadArgument


def check_choice(argument: str, value: Any, choices: tuple[str, ...]) -> str:
    """Accept one of the choices."""
    if value not in choices:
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
