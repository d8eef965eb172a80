"""What the address of a source or target resolves to, so that two spellings can be compared."""

from __future__ import annotations

import os
import re
from dataclasses import dataclass, field, replace
from typing import Any

from windowlog.redaction import redacted
from windowlog.values import Json

_DATABASE_FILES = ("sqlite:///", "duckdb:///")
_DATE = re.compile(r"20\d\d([-_.]?)[01]\d\1[0-3]\d")


@dataclass(frozen=True, slots=True)
class ResolvedLocation:
    """A database, a table in it, or a folder. Ledgers and logs store it.

    Attributes:
        address: A URL without secrets, or a real path.
        instance: What the running server calls this database, or "" if it does not say.
        lineage: An id that survives restarts, and that standbys and restored snapshots share.
        is_standby: The server follows another one of its lineage.
        login: A digest of the user's name, since row-level security may show each user other rows.
        schema: In lower case, or "" if it is not known.
        table: In lower case, or "" for a query or the whole database.
        query_words: The words of a query, which include the tables that it reads. Never stored.
    """

    address: str
    instance: str = ""
    lineage: str = ""
    is_standby: bool = False
    login: str = ""
    schema: str = ""
    table: str = ""
    query_words: frozenset[str] = field(default=frozenset(), compare=False)

    def __str__(self) -> str:
        name = ".".join(filter(None, [self.schema, self.table]))
        return f"{name} in {self.address}" if name else self.address

    def is_same_database(self, other: ResolvedLocation) -> bool:
        """Compare the servers' answers, and only failing that the addresses."""
        if self.instance and self.instance == other.instance:
            return True
        if not (self.lineage and other.lineage):
            return self.address == other.address
        # Two primaries of one lineage are clones, such as staging and production.
        is_linked = self.address == other.address or self.is_standby or other.is_standby
        return self.lineage == other.lineage and is_linked

    def continues(self, earlier: ResolvedLocation) -> bool:
        """Tell whether a job that has read `earlier` still has the same source."""
        if (
            self.table
            and earlier.table
            and _DATE.sub("", self.table) != _DATE.sub("", earlier.table)
        ):
            return False
        has_same_name = os.path.basename(self.address) == os.path.basename(earlier.address)
        if self.address.startswith(_DATABASE_FILES):
            is_next_export = _DATE.sub("", self.address) == _DATE.sub("", earlier.address)
            is_moved = is_next_export or (has_same_name and earlier._is_gone())
        else:
            # Before 0.5.0 nobody asked the server, so another host name proves nothing.
            is_moved = (
                has_same_name
                and bool(self.instance)
                and earlier == ResolvedLocation(earlier.address)
            )
        return self.is_same_schema(replace(earlier, address=self.address) if is_moved else earlier)

    def is_same_schema(self, other: ResolvedLocation) -> bool:
        """Tell whether both are in one database and, as far as that is known, in one schema."""
        may_be_equal = self.schema == other.schema or not (self.schema and other.schema)
        return may_be_equal and self.is_same_database(other)

    def is_same_table(self, other: ResolvedLocation) -> bool:
        """Tell whether both are certainly one table."""
        has_same_name = (self.schema, self.table) == (other.schema, other.table)
        return bool(self.table) and has_same_name and self.is_same_database(other)

    def may_query(self, table: ResolvedLocation) -> bool:
        """Tell whether this is a query that has the name of that table in it."""
        names = {f"{table.schema}.{table.table}", *[table.table] * (self.schema == table.schema)}
        return bool(names & self.query_words) and self.is_same_database(table)

    def stands_for(self, earlier: ResolvedLocation) -> bool:
        """Tell whether this is the earlier target, or has taken its place."""
        return self.address == earlier.address or self.is_same_schema(earlier) or earlier._is_gone()

    def _is_gone(self) -> bool:
        path = self.address
        for scheme in _DATABASE_FILES:
            path = path.removeprefix(scheme)
        return os.path.isabs(path) and not os.path.exists(path)

    def to_json(self) -> dict[str, Json]:
        """Return the stored form."""
        names = ("instance", "lineage", "is_standby", "login", "schema", "table")
        known = {name: getattr(self, name) for name in names if getattr(self, name)}
        return {"address": self.address, **known}

    @classmethod
    def from_json(cls, body: Any) -> ResolvedLocation:
        """Read the stored form."""
        return cls(**body)


def locate_path(path: str) -> ResolvedLocation:
    """Return the location of an absolute path or a URL."""
    return ResolvedLocation(os.path.realpath(path) if os.path.isabs(path) else redacted(path))


# The source of rows from files, topics or a transform. Tomorrow's file is the same source.
NO_DATABASE = ResolvedLocation("")
