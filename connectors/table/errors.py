"""Errors and warnings of both table inputs. An error's docstring is its message template.

KitError
├── TableUnavailable  TI1  the database is unreachable, busy or locked
├── TableUnreadable   TI2  it refused the login or a statement
├── OrderUnsuitable   TI3  the cursor and the key cannot order the rows safely
├── NullInOrder       TI4  a row has NULL in its cursor or key
├── ValueUnsupported  TI5  a value fits neither its column's Spark type nor the target
├── ChangesRefused    TI6  the server, a table or the publication does not suit ChangeInput
└── ChangesLost       TI7  the changes alone would not keep a sink equal to the source

The other classes are warnings.
"""

from __future__ import annotations

from windowed_base.messages.errors import KitError, KitWarning
from windowed_base.messages.errors import NothingExcluded as NothingExcluded


class TableUnavailable(KitError):
    """Input {input}: {database} is unavailable (waited {waited_s} s): {reason}. {remedy} Nothing
    was lost: the next run continues from the same position."""

    code = "TI1"
    passing = True


class TableUnreadable(KitError):
    """Input {input} cannot {action} in {database}: {reason}. The position has not moved.
    {remedy}"""

    code = "TI2"


class OrderUnsuitable(KitError):
    """Input {input} cannot follow {source}: {reason}. The position has not moved. {remedy}"""

    code = "TI3"


class NullInOrder(KitError):
    """Input {input}: a row of {source} has NULL in the {role} column {column}, so it would never be
    read. The position has not moved. Give such rows a value and make the column NOT NULL, or leave
    them out with query=."""

    code = "TI4"


class ValueUnsupported(KitError):
    """Input {input}: column {column} of {source} has a value that cannot be {action}: {reason}.
    The position has not moved. {remedy}"""

    code = "TI5"


class ChangesRefused(KitError):
    """Input {input} cannot follow the changes of {database}: {reason}. The position has not moved.
    {remedy}"""

    code = "TI6"


class ChangesLost(KitError):
    """Input {input} cannot go on with the changes of {database}: {reason}. The position has not
    moved."""

    code = "TI7"


class ColumnLeftOut(KitWarning):
    """A column is generated or was dropped, so the changes do not have it."""


class CopiedAgain(KitWarning):
    """A table has changed in a way that sends no changes, so its rows are copied once more."""


class MigrationFollowed(KitWarning):
    """A source column has another name, a wider type or a default. No full copy is needed."""


class HistoryIncomplete(KitWarning):
    """A history lacks some versions or values, which the source no longer has."""


class TableLeftOut(KitWarning):
    """The changes of a table are not read, since it does not suit or is gone."""


class SlotLeftBehind(KitWarning):
    """The server has a replication slot from another window log of this pipeline."""


class UnchangedValues(KitWarning):
    """A transform gets updates without the large values that they have not changed."""


class InfinityAsNumber(KitWarning):
    """A transform gets an infinite date or timestamp as the greatest or least one of its type."""


class FutureRows(KitWarning):
    """Some rows have a cursor in the future. They are read when that time has come."""


class LagAssumed(KitWarning):
    """The database does not set the cursor and `lag_s` was not passed, so a default is used."""


class ReaderPassed(KitWarning):
    """A transaction that is older than `lag_s` is taken for a backup, and is not waited for."""


class CachedSequence(KitWarning):
    """The cursor's sequence hands out values in blocks, so later rows can get lower ones."""


class HiddenRows(KitWarning):
    """Row-level security may hide rows from the input's role."""


class LoadedByDriver(KitWarning):
    """Tasks cannot read a large full load, so the driver reads it alone."""


class LateRows(KitWarning):
    """Rows have appeared below the position, and are not read because they look like old ones."""


class ColumnAdded(KitWarning):
    """A new column has values in rows that were read without it."""


class PositionAhead(KitWarning):
    """The position is above every row of the table, which may have been emptied or restored."""
