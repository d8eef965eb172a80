"""Reads the NAME=VALUE pairs of -s and -t, and helps to put a connector's arguments together."""

from __future__ import annotations

import ast
import re
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from windowlog.redaction import as_argument

_BOOLEANS = {"true": True, "false": False}
_LITERAL_START = re.compile(r"""[\[{('"]|(None|-?(0|[1-9][\d_]*)(\.\d+)?)\Z""")
_UNIT_S = {"ms": 0.001, "": 1, "s": 1, "m": 60, "min": 60, "h": 3600, "d": 86_400}
_INTERVAL = re.compile(r"(\d*\.?\d+) ?([a-z]*)")
_ACCESS_ARGUMENTS = ("user", "password", "catalog", "storage", "storage_options")


def argument_of(pair: str) -> str:
    """Return the argument that a pair sets: `options` for `options.sep=;`."""
    return pair.partition("=")[0].partition(".")[0]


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


def is_secret_name(name: object) -> bool:
    """Tell whether the whole value of an argument or variable of this name is a secret."""
    return as_argument({name: ""}) != {name: ""}


def contains_secret(text: str) -> bool:
    """Tell whether a text, such as a URL, has a password or a key in it."""
    return as_argument(text) != text
