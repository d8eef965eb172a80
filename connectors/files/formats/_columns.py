"""Matches the columns of a file to those of the schema by name, never by position."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Sequence
from difflib import get_close_matches

import pyarrow

from windowed_base.messages.words import Fix

from ...decoding.inference import name_key
from ._typed import WrongColumns

EVOLVE = ("fail", "add_columns", "widen", "ignore_extra", "allow_missing", "any")
# "add_columns" extends the schema before a window is logged, so a column that is still extra when
# the window is read would be lost.
IGNORES_EXTRA = ("ignore_extra", "any")
# FOLLOW is the default where the target of a copy takes new columns. It is like "add_columns", but
# looks for them only once a window does not fit.
FOLLOW = "follow"
ALLOWS_MISSING = ("add_columns", FOLLOW, "allow_missing", "any")
# The metadata of a string field whose type is json.
JSON = {b"type": b"json"}

# A file in another format can seem to have thousands of long names.
_NAMES_SHOWN = 12
_NAME_CHARACTERS_SHOWN = 60


def nearest_name(name: str, names: Iterable[str]) -> str | None:
    """Return the name that was probably meant, if there is one."""
    by_key = {name_key(each): each for each in names}
    return next((by_key[key] for key in get_close_matches(name_key(name), by_key, 1)), None)


def is_json(field: pyarrow.Field) -> bool:
    """Tell whether the schema asks for a value's JSON text."""
    return bool(field.metadata == JSON)


def distinct_names(header: Sequence[str], schema: pyarrow.Schema) -> list[str]:
    """Give Spark's names to columns that have none, and number the names that are repeated.

    A repeated name that the schema has stays as it is, so that `match_columns` refuses it.
    """
    counts, wanted = Counter(map(name_key, header)), set(map(name_key, schema.names))
    seen: Counter[str] = Counter()
    names = []
    for at, name in enumerate(header):
        key = name_key(name)
        seen[key] += 1
        suffix = f"_{seen[key]}" if counts[key] > 1 and key not in wanted else ""
        names.append(name + suffix if name else f"_c{at}")
    return names


def match_columns(
    names: Sequence[str],
    schema: pyarrow.Schema | pyarrow.StructType,
    evolve: str,
    optional: Collection[str] = (),
    within: str = "",
    is_excluded: Callable[[str], bool] = lambda _: False,
) -> list[int | None]:
    """Return each field's position among a file's `names`, or None if the file may lack it.

    The fields named in `optional` may always be missing, and excluded columns may be extra.
    `within` is put before the names in messages, such as "address." for a nested column.

    Raises:
        WrongColumns: A name is repeated, or `evolve` does not allow the difference.
    """
    by_key: dict[str, list[int]] = {}
    for position, name in enumerate(names):
        by_key.setdefault(name_key(name), []).append(position)
    positions = []
    for field in schema:
        found = by_key.pop(name_key(field.name), [])
        if len(found) > 1:
            repeated = _listed([names[position] for position in found], within)
            raise WrongColumns(
                f"{repeated} have the same name",
                f"rename one of them in the file, or for CSV call them '{field.name}_1',"
                f" '{field.name}_2' and so on in the schema",
            )
        positions.append(found[0] if found else None)
    extra = [names[position] for found in by_key.values() for position in found]
    missing = [field for field, at in zip(schema, positions, strict=True) if at is None]
    if missing and len(missing) == len(positions) and not within:
        raise WrongColumns(
            f"it has {_listed(extra)}, but the schema has {_listed([f.name for f in missing])}",
            "use the file's names in the schema, or read such files with an input of their own",
        )
    extra = [name for name in extra if not is_excluded(name)]
    check_difference(
        extra, [field for field in missing if field.name not in optional], evolve, within
    )
    return positions


def check_difference(
    extra: Sequence[str], missing: Sequence[pyarrow.Field], evolve: str, within: str = ""
) -> None:
    """Raise WrongColumns unless `evolve` allows these extra and missing columns."""
    if required := [field.name for field in missing if not field.nullable]:
        raise WrongColumns(
            f"it lacks {_listed(required, within)}, which the schema declares NOT NULL",
            "correct the file or the schema",
        )
    reasons, effects = [], []
    if extra and evolve not in IGNORES_EXTRA:
        reasons.append(f"it has {_listed(extra, within)}, which the schema lacks")
        effects.append("leave out extra columns")
    if missing and evolve not in ALLOWS_MISSING:
        reasons.append(f"it lacks {_listed([field.name for field in missing], within)}")
        effects.append("read missing columns as NULL")
        if evolve in IGNORES_EXTRA and (near := nearest_name(missing[0].name, extra)):
            reasons.append(f"its nearest is {within + near!r}")
    if reasons:
        needed = "ignore_extra" if extra else "allow_missing"
        if evolve in IGNORES_EXTRA + ALLOWS_MISSING or (extra and missing):
            needed = "any"
        remedy = f"change the schema, or pass evolve={needed!r} to {' and '.join(effects)}"
        if extra and not missing and evolve != "add_columns":
            remedy += ". To keep them, pass evolve='add_columns' to the input and the sink"
        fixes = [Fix(" and ".join(effects), {"evolve": needed})]
        if extra and evolve not in IGNORES_EXTRA:
            both = {"evolve": "widen"}
            fixes.insert(0, Fix("add new columns, and read missing ones as NULL", both, both))
        raise WrongColumns(", and ".join(reasons), remedy, fixes=fixes)


def _listed(names: Sequence[str], within: str = "") -> str:
    if not names:
        return "no columns"
    shown = ", ".join(repr(within + name[:_NAME_CHARACTERS_SHOWN]) for name in names[:_NAMES_SHOWN])
    more = f" and {len(names) - _NAMES_SHOWN} more" if len(names) > _NAMES_SHOWN else ""
    return f"the column{'s' if len(names) > 1 else ''} {shown}{more}"
