"""Warns if a cursor's windows spell the times of a SQLite key in several ways.

Two texts for one time are two keys in SQLite, and one in a copy. The target does not keep the
spellings, so each window is compared with itself and with the last key before it.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import chain

import pyarrow
import pyarrow.compute as compute
import pyarrow.types as arrow

from connectors.table.errors import KeysMayMerge
from connectors.table.meaning.base import items_of
from connectors.table.settings import Position
from windowlog.errors import warn
from windowlog.rows.conversion import is_text


class TimeKeys:
    """Warns once in a run for each column."""

    def __init__(self) -> None:
        self._last_key: dict[str, object] = {}
        self._warned: set[str] = set()

    def start_after(self, position: Position | None, key: Sequence[str]) -> None:
        """Note where the next window begins."""
        self._last_key = {name.lower(): None for name in key}
        if position is not None and position.start is not None and not position.is_reset:
            pairs = zip(map(str.lower, position.order), position.start.values, strict=False)
            self._last_key |= {name: value for name, value in pairs if name in self._last_key}

    def check(self, input_name: str, rows: pyarrow.Table, converted: pyarrow.Schema) -> None:
        """Look at the key's texts in these rows, if they become times."""
        for field in converted:
            name = field.name
            is_due = name.lower() in self._last_key and name not in self._warned
            if not (is_due and arrow.is_temporal(field.type) and is_text(rows[name].type)):
                continue
            last = pyarrow.array([self._last_key[name.lower()]]).cast(pyarrow.string())
            if len(_find_forms(chain([last], items_of(rows, name)))) > 1:
                self._warned.add(name)
                text = (
                    f"Input {input_name}: key column {name} spells its times in several ways. Two"
                    " spellings of one time are one key in the copy, so one row may replace the"
                    f" other. To keep both, read a query with CAST({name} AS TEXT), and start the"
                    " copy over."
                )
                warn(KeysMayMerge(text))


def _find_forms(pieces: Iterable[pyarrow.Array]) -> set[str]:
    """Skip times with a fraction, because many programs write one only where it is needed."""
    forms = set()
    for texts in map(compute.unique, pieces):
        whole = texts.filter(compute.invert(compute.match_substring_regex(texts, r"\.0*[1-9]")))
        # What follows the date is enough, and has far fewer distinct values.
        clocks = compute.utf8_slice_codeunits(whole, len("2026-01-02")).unique()
        forms.update(compute.replace_substring_regex(clocks, r"\d", "0").unique().to_pylist())
    return forms
