"""Parses an input's `options=`, together with the arguments that stand for single options."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from difflib import get_close_matches
from typing import Any

from windowed_base.messages.errors import BadArgument

from .json_values import EPOCH_UNITS
from .text.notation import OptionParser

# The arguments that every input with a format takes, and the options that they stand for.
OPTION_OF = {"epoch_unit": "epochUnit", "time_zone": "timeZone", "truncate_nanos": "truncateNanos"}


def epoch_unit(value: Any) -> str:
    """Parse the unit of times since 1970."""
    if str(value) not in EPOCH_UNITS:
        raise ValueError(f"Supported values: {', '.join(map(repr, EPOCH_UNITS))}")
    return str(value)


def parsed_options(
    options: Any,
    arguments: Mapping[str, Any],
    parsers: Mapping[str, OptionParser],
    aliases: Mapping[str, str],
    unknown: Callable[[str, Mapping[str, str]], str],
) -> dict[str, Any]:
    """Return the parsed options under their names in `parsers`, or raise BadArgument.

    Args:
        options: The argument `options`. Its names may have any case.
        arguments: The values of the arguments in OPTION_OF. None means that one was not given.
        parsers: The supported options.
        aliases: Other names for them.
        unknown: Gives the remedy for an option in lower case, from the names by their lower case.
    """
    if not isinstance(options, Mapping | None):
        raise BadArgument(
            argument="options", value=options, allowed="Pass a dict of options by name"
        )
    names = {key.lower(): aliases.get(key, key) for key in (*parsers, *aliases)}
    given = [(f"options[{key!r}]", str(key), value) for key, value in (options or {}).items()]
    given += [(name, OPTION_OF[name], one) for name, one in arguments.items() if one is not None]
    parsed: dict[str, Any] = {}
    for argument, key, value in given:
        name = names.get(key.lower())
        if name is None:
            # An option of another library can be a password.
            allowed = unknown(key.lower(), names)
            raise BadArgument(argument=argument, value="…", allowed=allowed)
        try:
            found = parsers[name](value)
            if name in parsed and (argument not in arguments or str(parsed[name]) != str(found)):
                raise ValueError(f"The option {name!r} is given twice. Remove one")
            parsed[name] = found
        except ValueError as error:
            allowed = str(error).rstrip(".")
            raise BadArgument(argument=argument, value=value, allowed=allowed) from None
    return parsed


def did_you_mean(key: str, names: Mapping[str, str]) -> str:
    """Suggest the option that is nearest to `key`, as the start of a remedy."""
    arguments = {option: f"{argument}=" for argument, option in OPTION_OF.items()}
    nearest = [names[one] for one in get_close_matches(key, names, 1)]
    return "".join(f"Did you mean {arguments.get(name, repr(name))}? " for name in nearest)
