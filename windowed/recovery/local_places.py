"""Finds the local path in the place of an input or a sink, so that two spellings compare equal."""

from __future__ import annotations

import os
import re
from dataclasses import replace

from windowed_base.model.wiring import (
    InputIdentity,
)

# Matches a database's file with what is read from it, or a local folder. Both alternatives have
# three groups: the text before the path, the path, and the text after it.
_LOCAL_PLACE = re.compile(r"((?:sqlite|duckdb):///)(.+?)(, .*)|()(/.*)()", re.DOTALL)


def local_path_in(place: str) -> str | None:
    """Return the path of a local folder or of a database's file, or None for any other place."""
    path = re.sub(r"^(?:sqlite|duckdb):///", "", place).partition(", ")[0]
    return path if os.path.isabs(path) else None


def resolve_local_path(identity: InputIdentity) -> InputIdentity:
    """Return the identity with the real path in its place, so that two spellings are equal."""
    match = _LOCAL_PLACE.fullmatch(identity.place)
    if match is None:
        return identity
    prefix, path, suffix = (group for group in match.groups() if group is not None)
    return replace(identity, place=f"{prefix}{os.path.realpath(path)}{suffix}")
