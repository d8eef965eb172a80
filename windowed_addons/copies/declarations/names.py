"""The names of tables and topics on the command line of `copy`."""

from __future__ import annotations

import keyword
import re
from collections.abc import Iterable

from windowed_base.model.table_names import is_pattern

EACH_TOPIC = "{topic}"
EACH_TABLE = "{table}"

_TRANSFORM_PARAMETERS = ("window", "state")
_IDENTIFIER_LENGTH_MAX = 50


def has_pattern(names: Iterable[str]) -> bool:
    """Tell whether any of the names has a wildcard."""
    return any(is_pattern(name) for name in names)


def make_identifier(text: str) -> str:
    """Turn a text into a name that a transform's parameter can have. Logs store these names."""
    name = re.sub(r"\W+", "_", text.lower()).strip("_")[:_IDENTIFIER_LENGTH_MAX]
    is_reserved = keyword.iskeyword(name) or name in _TRANSFORM_PARAMETERS
    if name.isidentifier() and not is_reserved:
        return name
    return f"rows_{name}".strip("_")
