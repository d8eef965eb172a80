"""Reads the NAME=VALUE pairs of -s and -t, and helps to put a connector's arguments together."""

from __future__ import annotations

import ast
import re
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from windowed_base.messages.redaction import as_argument

_BOOLEANS = {"true": True, "false": False}
_LITERAL_START = re.compile(r"""[\[{('"]|(None|-?(0|[1-9][\d_]*)(\.\d+)?)\Z""")
_UNIT_S = {"ms": 0.001, "": 1, "s": 1, "m": 60, "min": 60, "h": 3600, "d": 86_400}
_INTERVAL = re.compile(r"(\d*\.?\d+) ?([a-z]*)")
_ACCESS_ARGUMENTS = ("user", "password", "catalog", "storage", "storage_options")
# The keys of these arguments are columns, which may have any name.
_ARGUMENTS_BY_COLUMN = ("types", "rename")
# A pair with an equals sign always has its value after that sign, whatever the value looks like.
_PAIR_WITH_VARIABLE = re.compile(r"(?P<path>[^=]+):env:(?P<variable>[A-Za-z_][A-Za-z0-9_]*)")


class VariableText(str):
    """The text of an environment variable. A job's file has the variable's name in its place."""

    variable: str


def variable_of(pair: str) -> str | None:
    """Return the variable of a pair such as `password:env:SHOP_PASSWORD`, or None."""
    found = _PAIR_WITH_VARIABLE.fullmatch(pair)
    return found["variable"] if found else None


def path_of(pair: str) -> str:
    """Return the NAME of NAME=VALUE or of NAME:env:VARIABLE."""
    found = _PAIR_WITH_VARIABLE.fullmatch(pair)
    return found["path"] if found else pair.partition("=")[0]


def argument_of(pair: str) -> str:
    """Return the argument that a pair sets: `options` for `options.sep=;`."""
    return path_of(pair).partition(".")[0]


def parse_seconds(text: str) -> float | None:
    """Return the seconds of a time such as `30s` or `1.5h`, or None if the text is no such time."""
    found = _INTERVAL.fullmatch(text)
    return float(found[1]) * _UNIT_S[found[2]] if found and found[2] in _UNIT_S else None


def parse_value(text: str) -> Any:
    """Read a Python literal, `true` or `false`. All else stays text, also `00` and `1,5`."""
    if _LITERAL_START.match(text):
        with suppress(SyntaxError, ValueError, TypeError):
            return ast.literal_eval(text)
    return _BOOLEANS.get(text.lower(), text)


def split_commas(names: Any) -> list[str]:
    """Return the names in a text such as `a,b`, or in a list of such texts."""
    texts = names if isinstance(names, list | tuple) else [names]
    return [name.strip() for text in texts for name in str(text).split(",")]


def drop_empty(**options: Any) -> dict[str, Any]:
    """Return the options whose values are not empty, false or None."""
    return {name: value for name, value in options.items() if value}


def select_access_options(options: Mapping[str, Any]) -> dict[str, Any]:
    """Return the options with which a sink reaches its place, such as the password."""
    return {name: value for name, value in options.items() if name in _ACCESS_ARGUMENTS}


def is_secret_name(name: object, within: object = "") -> bool:
    """Tell whether the whole value of an argument or variable of this name is a secret.

    For the key of a dict, `within` is the argument that has the dict.
    """
    return within not in _ARGUMENTS_BY_COLUMN and as_argument({name: ""}) != {name: ""}


def is_secret_path(path: str) -> bool:
    """Like `is_secret_name`, for the NAME of a pair, such as `catalog.header.Authorization`."""
    argument, _, entry = path.partition(".")
    return is_secret_name(entry, within=argument) if entry else is_secret_name(argument)


def contains_secret(value: object) -> bool:
    """Tell whether a value, such as a URL or a dict, has a password or a key in it."""
    return as_argument(value) != value
