"""The errors about a table whose order or values cannot be used."""

from __future__ import annotations

from collections.abc import Sequence

from windowed_base.clients.sql.databases.types import ResultColumn
from windowed_base.messages.errors import Choice, KitError
from windowed_base.messages.words import Fix

from ...errors import OrderUnsuitable, ValueUnsupported
from ...link import Link
from ...settings import ASSUMED_LAG_S, Settings

WAITING = Fix(f"wait {ASSUMED_LAG_S:g} s for rows that commit late", {"lag_s": int(ASSUMED_LAG_S)})


class Errors:
    """Builds errors that name the input and its table or query."""

    def __init__(self, settings: Settings, link: Link) -> None:
        self._settings = settings
        self._link = link

    def unsuitable(self, reason: str, remedy: str, choices: Sequence[Choice] = ()) -> KitError:
        """Build OrderUnsuitable."""
        place = {"input": self._link.input, "source": self._settings.source}
        return OrderUnsuitable(choices=choices, reason=reason, remedy=remedy, **place)

    def unsupported(self, column: ResultColumn, reason: object) -> Exception:
        """Build ValueUnsupported."""
        return ValueUnsupported(
            input=self._link.input,
            source=self._settings.source,
            column=column.name,
            kind=str(column.type),
            action=f"read as {column.type}",
            reason=str(reason)[:200].rstrip("."),
            remedy="Correct the value, or cast the column to text with query=.",
        )

    def bad_cursor(self, name: str, reason: str) -> Exception:
        """Build OrderUnsuitable for a column whose values do not grow with each row."""
        remedy = "Choose a timestamp, or a number from a sequence."
        purpose = "follow a timestamp or a number from a sequence, named as COLUMN"
        fix = Fix(purpose, {"cursor": "COLUMN"})
        return self.unsuitable(f"the cursor {name} {reason}", remedy).fixed_by(fix)

    def needs_key(self, reason: str) -> Exception:
        """Build OrderUnsuitable for rows that the cursor and the key do not tell apart."""
        remedy = "Pass key= with the columns that identify a row."
        fix = Fix("tell the rows apart by a unique column, named as COLUMN", {"key": "COLUMN"})
        return self.unsuitable(reason, remedy).fixed_by(fix)
