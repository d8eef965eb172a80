"""Errors and warnings of the lake inputs. An error's docstring is its message template.

KitError
├── LakeUnavailable  LI1  the table's storage or catalog does not answer
├── LakeUnreadable   LI2  the table is missing, damaged or forbidden, or has an unknown feature
├── RowsChanged      LI3  an input of appends has met an update or a delete
└── VersionsLost     LI4  the table no longer has the versions that come next

The other classes are warnings.
"""

from __future__ import annotations

from windowlog.errors import KitError, KitWarning


class LakeUnavailable(KitError):
    """Input {input}: {table} is unavailable: {reason}. Nothing was lost: the next run continues
    from the same position."""

    code = "LI1"
    passing = True


class LakeUnreadable(KitError):
    """Input {input} cannot read {table}: {reason}. The position has not moved. {remedy}"""

    code = "LI2"


class RowsChanged(KitError):
    """Input {input} reads only appended rows, but version {version} of {table} ({operation}) has
    updated or deleted {rows}. All earlier versions were read. {remedy}"""

    code = "LI3"


class VersionsLost(KitError):
    """Input {input} cannot tell which rows of {table} are new, because {reason}. The position has
    not moved."""

    code = "LI4"


class CopiedAgain(KitWarning):
    """The changes of a table would not keep its mirror equal, so its rows are copied once more."""


class MigrationFollowed(KitWarning):
    """A column of the table was added, dropped, renamed or widened. No copy is needed."""
