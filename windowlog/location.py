"""What the address of a source or target resolves to, so that two spellings can be compared."""

from __future__ import annotations

import os
from dataclasses import dataclass, field
from typing import Any

from windowlog.redaction import redacted
from windowlog.values import Json

_DATABASE_FILES = ("sqlite:///", "duckdb:///")


@dataclass(frozen=True, slots=True)
class Location:
    """A database, a table in it, or a folder. Ledgers and logs store it.

    Attributes:
        address: A URL without secrets, or a real path.
        id: What the server calls this database, or "" if it was not asked or does not say.
        is_id_lasting: The id survives a failover, so another id proves another database.
        schema: In lower case, or "" if it is not known.
        table: In lower case, or "" for a query or the whole database.
        query_words: The words of a query, which include the tables that it reads. Never stored.
    """

    address: str
    id: str = ""
    is_id_lasting: bool = False
    schema: str = ""
    table: str = ""
    query_words: frozenset[str] = field(default=frozenset(), compare=False)

    def __str__(self) -> str:
        is_usual = self.schema in ("", "main", "public") or self.address.endswith(f"/{self.schema}")
        return self.address if is_usual else f"schema {self.schema} of {self.address}"

    def is_same_database(self, other: Location) -> bool:
        """Compare the servers' answers, and only failing that the addresses."""
        if self.id and self.id == other.id:
            return True
        return self.address == other.address and not (self.is_id_lasting and other.is_id_lasting)

    def is_same_schema(self, other: Location) -> bool:
        """Tell whether both are in one database and, as far as that is known, in one schema."""
        may_be_equal = self.schema == other.schema or not (self.schema and other.schema)
        return may_be_equal and self.is_same_database(other)

    def is_same_table(self, other: Location) -> bool:
        """Tell whether both are certainly one table."""
        has_same_name = (self.schema, self.table) == (other.schema, other.table)
        return bool(self.table) and has_same_name and self.is_same_database(other)

    def may_query(self, table: Location) -> bool:
        """Tell whether this is a query that has the name of that table in it."""
        names = {f"{table.schema}.{table.table}", *[table.table] * (self.schema == table.schema)}
        return bool(names & self.query_words) and self.is_same_database(table)

    def stands_for(self, earlier: Location) -> bool:
        """Tell whether this is the earlier target, or has taken its place."""
        return self.address == earlier.address or self.is_same_schema(earlier) or earlier._is_gone()

    def _is_gone(self) -> bool:
        path = self.address
        for scheme in _DATABASE_FILES:
            path = path.removeprefix(scheme)
        return os.path.isabs(path) and not os.path.exists(path)

    def to_json(self) -> dict[str, Json]:
        """Return the stored form."""
        names = ("id", "is_id_lasting", "schema", "table")
        known = {name: getattr(self, name) for name in names if getattr(self, name)}
        return {"address": self.address, **known}

    @classmethod
    def from_json(cls, body: Any) -> Location:
        """Read the stored form."""
        return cls(**body)


def locate_path(path: str) -> Location:
    """Return the location of an absolute path or a URL."""
    return Location(os.path.realpath(path) if os.path.isabs(path) else redacted(path))


# The source of rows from files, topics or a transform. Tomorrow's file is the same source.
NO_DATABASE = Location("")
