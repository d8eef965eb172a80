"""Turns what goes wrong with a table's files into the input's errors. This also runs in tasks."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

import pyarrow

from ..errors import LakeUnavailable, LakeUnreadable

USE_SPARK = "Read the table with Spark, and write its rows with exactly_once or write_once."


class Unreadable(Exception):
    """A retry would not help. The arguments are the reason, as a clause, and the remedy."""


@contextmanager
def decoding(path: str) -> Iterator[None]:
    """Raise Unreadable if the content of this file is not what the protocol says."""
    try:
        yield
    except (ValueError, LookupError, TypeError, OverflowError, OSError) as error:
        # Arrow reports a damaged page as a plain OSError without a number.
        if isinstance(error, OSError) and (type(error) is not OSError or error.errno):
            raise
        cause = f"{error} is missing" if isinstance(error, KeyError) else str(error)
        reason = f"its file {path} is damaged ({' '.join(cause.split())})"
        raise Unreadable(reason, "Restore that file from a backup.") from None
    except pyarrow.ArrowNotImplementedError as error:
        raise Unreadable(f"pyarrow cannot read its file {path} ({error})", USE_SPARK) from None


@dataclass(frozen=True)
class Failures:
    """The names of an input and its table, as errors show them."""

    input_name: str
    table: str

    def refusal(self, reason: str, remedy: str) -> LakeUnreadable:
        """Return the error for a table that cannot be read."""
        return LakeUnreadable(input=self.input_name, table=self.table, reason=reason, remedy=remedy)

    @contextmanager
    def explained(self) -> Iterator[None]:
        """Translate errors, except for a missing file, which the core has an answer to."""
        try:
            yield
        except FileNotFoundError:
            raise
        except Unreadable as error:
            raise self.refusal(*error.args) from None
        except PermissionError as error:
            remedy = "Allow this user to list the table's folders and to read its files."
            raise self.refusal(f"access was denied ({error})", remedy) from None
        except OSError as error:
            reason = str(error)
            raise LakeUnavailable(input=self.input_name, table=self.table, reason=reason) from None
