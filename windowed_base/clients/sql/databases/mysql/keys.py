"""Divides the bytes of InnoDB's longest key among the columns of a new primary key."""

from __future__ import annotations

import re
from collections.abc import Mapping

from windowed_base.rows.declared import Declared

KEY_BYTES = 3072
# The most that a number or a time takes. With this much room, it can be widened later.
_ROOMY_BYTES = 32
_SMALL_BYTES = {"BOOLEAN": 1, "TINYINT": 1, "SMALLINT": 2, "DATE": 3, "INT": 4, "BIGINT": 8}
_SMALL_BYTES |= {"FLOAT": 4, "DOUBLE": 8, "TIME(6)": 6, "DATETIME(6)": 8}
_CHARACTER_BYTES = 4
# The types without a length, with the bytes of one unit and the type that has a length.
_UNIT_BYTES = {"LONGTEXT": _CHARACTER_BYTES, "LONGBLOB": 1}
_BOUNDED = {"LONGTEXT": "VARCHAR", "LONGBLOB": "VARBINARY"}
_SIZED = re.compile(r"(?:var)?(char|binary|bit|character|character varying)\((\d+)\)")
_SHORT_LENGTHS = {"tinytext": 255, "tinyblob": 255, "inet4": 15, "inet6": 45}


def divide_key(
    kinds: Mapping[str, str], declared: Mapping[str, Declared]
) -> tuple[dict[str, str], dict[str, int]]:
    """Return the type of each column, and the lengths of those that are indexed by a prefix.

    Texts and bytes get equal shares, unless their source allows longer values. A key of MySQL may
    be too long for any shares, because it has a prefix itself or a narrower character set.

    Example:
        >>> declared = {"a": Declared("mysql", "char(2)"), "b": Declared("mysql", "varchar(700)")}
        >>> divide_key({"a": "LONGTEXT", "b": "LONGTEXT"}, declared)
        ({'a': 'VARCHAR(35)', 'b': 'VARCHAR(733)'}, {})
    """
    units = {name: _UNIT_BYTES[kind] for name, kind in kinds.items() if kind in _UNIT_BYTES}
    if not units:
        return dict(kinds), {}
    others = [kind for name, kind in kinds.items() if name not in units]
    roomy_bytes = KEY_BYTES - sum(_text_bytes(kind) or _ROOMY_BYTES for kind in others)
    tight_bytes = KEY_BYTES - sum(
        _text_bytes(kind) or _SMALL_BYTES.get(kind, _ROOMY_BYTES) for kind in others
    )
    needs = {name: _longest_value(declared.get(name)) * unit for name, unit in units.items()}
    equal_bytes = roomy_bytes // len(units)
    shares = dict.fromkeys(units, equal_bytes)
    prefixes = {}
    if all(needs.values()) and max(needs.values()) > equal_bytes:
        if sum(needs.values()) <= tight_bytes:
            spare_bytes = max(0, roomy_bytes - sum(needs.values())) // len(units)
            shares = {name: need + spare_bytes for name, need in needs.items()}
        elif all(declared[name].database == "mysql" for name in units):
            shares = _fair_shares(needs, roomy_bytes)
            cut = (name for name in units if shares[name] < needs[name])
            prefixes = {name: shares[name] // units[name] for name in cut}
    bounded = {
        name: f"{_BOUNDED[kinds[name]]}({max(1, shares[name] // unit)})"
        for name, unit in units.items()
        if name not in prefixes
    }
    return {**kinds, **bounded}, prefixes


def _fair_shares(needs: Mapping[str, int], room_bytes: int) -> dict[str, int]:
    """Give the short columns what they need, and equal parts of the rest to the others."""
    shares: dict[str, int] = {}
    for name in sorted(needs, key=needs.__getitem__):
        shares[name] = min(needs[name], room_bytes // (len(needs) - len(shares)))
        room_bytes -= shares[name]
    return shares


def _text_bytes(kind: str) -> int:
    """Return what a column of texts or bytes with a length takes of a key, and 0 for others."""
    sized = _SIZED.fullmatch(kind.lower())
    if sized is None:
        return 0
    return int(sized[2]) * (_CHARACTER_BYTES if sized[1] == "char" else 1)


def _longest_value(declared: Declared | None) -> int:
    """Return a limit in characters or bytes, or 0 if the source enforces none that is known."""
    if declared is None or declared.database not in ("mysql", "postgresql"):
        return 0
    if sized := _SIZED.fullmatch(declared.type):
        return int(sized[2])
    if declared.type.startswith("enum("):
        return max(map(len, re.findall("'(?:[^']|'')*'", declared.type)), default=0)
    if declared.type.startswith("set("):
        return len(declared.type)
    is_long = declared.type.endswith(("text", "blob"))
    return _SHORT_LENGTHS.get(declared.type, 2**32 if is_long else 0)
