"""Errors in the content of files with typed columns. Each docstring is a message template.

KitError
├── BadFileRecord    FI10  a record does not fit the schema
├── TooManyRejects   FI11  a window has more bad records than max_rejects
├── AmbiguousFile    FI12  a file can be read in more than one way
├── ColumnsMismatch  FI13  a file has other columns than the schema
└── WrongFormat      FI14  a file is in another format, or is damaged
"""

from __future__ import annotations

from windowlog.errors import KitError


class BadFileRecord(KitError):
    """Input {input}: {place}: {reason}. The record is {text!r}. {outcome}."""

    code = "FI10"


class TooManyRejects(KitError):
    """Input {input}: {count} records of one window cannot be read, which is more than
    max_rejects={max_rejects}. The first are: {first}. {outcome}.
    """

    code = "FI11"


class AmbiguousFile(KitError):
    """Input {input}: {place} is ambiguous: {reason}. {outcome}."""

    code = "FI12"


class ColumnsMismatch(KitError):
    """Input {input}: {place} does not fit the schema: {reason}. {outcome}."""

    code = "FI13"


class WrongFormat(KitError):
    """Input {input}: {place} cannot be read as {format}: {reason}. {outcome}."""

    code = "FI14"
