"""An Iceberg table for the lake inputs. It can be created where pyiceberg is not installed."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from importlib.util import find_spec
from typing import TYPE_CHECKING, Any

import pyarrow

from windowed_addons.lakes.arguments import check_iceberg_name, checked_catalog, name_parts
from windowed_addons.lakes.iceberg.reading import StorageProbe
from windowed_addons.lakes.iceberg.watching import local_path
from windowed_base.contracts import ExecutorNeeds
from windowed_base.messages.redaction import redacted
from windowed_base.retries.retry import check_seconds

from ..errors import LakeUnreadable
from ..table import Commit, Head, Piece, RangeTest, Table, Version

if TYPE_CHECKING:
    from .client import Client

_PACKAGES = ("pyarrow", "pyiceberg", "pyroaring")


class IcebergTable(Table):
    """The branch main of a table in a catalog of pyiceberg, or without one in Spark's catalogs."""

    def __init__(self, catalog: Any, table: str, patience_s: float) -> None:
        check_seconds("patience_s", patience_s)
        if catalog is None:
            self._catalog = None
            self.name = name_parts(table, "lake.shop.orders")[-1]
            self.place = table
        else:
            check_iceberg_name(table)
            self._catalog = checked_catalog(catalog)
            self.name = table.rpartition(".")[2]
            self.place = f"{table} in {_describe_catalog(self._catalog)}"
        self._table = table
        self._patience_s = patience_s
        self._input_name = self.name
        self._connected: Client | None = None

    @property
    def _client(self) -> Client:
        if self._connected is None:
            where = f"Iceberg table {self.place}"
            if find_spec("pyiceberg") is None:
                raise LakeUnreadable(
                    input=self._input_name,
                    table=where,
                    reason="the package pyiceberg is not installed",
                    remedy="Install it: pip install 'windowed-connectors[iceberg]'.",
                )
            from .client import Client

            self._connected = Client(
                self._catalog,
                self._table,
                input_name=self._input_name,
                where=where,
                patience_s=self._patience_s,
            )
        return self._connected

    def open(self, input_name: str) -> None:
        """Begin a run."""
        self.close()
        self._input_name = input_name

    def head(self) -> Head:
        """Ask the catalog for the table's current metadata."""
        self._client.forget_metadata()
        return self._client.ask(lambda history: history.head())

    def version(self, number: int) -> Version:
        """Return the snapshot with this id."""
        return self._client.ask(lambda history: history.version(number))

    def version_before(self, time_us: int) -> Version:
        """Return the last snapshot that became current before a time."""
        return self._client.ask(lambda history: history.version_before(time_us))

    def columns(self, version: Version) -> pyarrow.Schema:
        """Return the columns that a snapshot was written with."""
        return self._client.ask(lambda history: history.columns_of(version))

    def commits(self, after: Version, until: Version) -> Iterator[Commit]:
        """Yield the snapshots that lead from one to another."""
        return self._client.ask_each(lambda history: history.commits(after, until))

    def files(self, version: Version) -> Sequence[Piece]:
        """Return each data file of a snapshot with its deletes."""
        return self.files_within(version, {})

    def files_within(self, version: Version, tests: Mapping[str, RangeTest]) -> Sequence[Piece]:
        """Go by the bounds in the manifests."""
        by_id = {int(field_id): test for field_id, test in tests.items()}
        return self._client.ask(lambda history: history.files(version, by_id))

    def difference(self, after: Version, until: Version) -> Sequence[Piece]:
        """Return the data files that these snapshots add or remove, or delete from."""
        return self._client.ask(lambda history: history.difference(after, until))

    def missing_file(self, pieces: Sequence[Piece]) -> str | None:
        """Look for the data files and their delete files."""
        return self._client.missing_file(pieces)

    def ledger_entries(self) -> Sequence[str]:
        """Read the table's properties."""
        properties = self._client.ask(lambda history: history.metadata.properties)
        return [text for name, text in properties.items() if name.startswith("windowed/")]

    def executor_needs(self) -> ExecutorNeeds:
        """Return the table's storage. No task contacts the catalog."""
        location = self._client.ask(lambda history: history.metadata.location)
        if path := local_path(location):
            return ExecutorNeeds(packages=_PACKAGES, reads=[path])
        return ExecutorNeeds(
            packages=_PACKAGES,
            server=f"the storage of {redacted(location)}",
            connect=StorageProbe(self._client.metadata_location, self._client.storage.properties),
        )

    def close(self) -> None:
        """Close the catalog, unless it is the user's."""
        if self._connected is not None:
            self._connected.close()
        self._connected = None


def _describe_catalog(catalog: Any) -> str:
    """Return a catalog's address without its login and options, or else its name."""
    settings = (
        catalog if isinstance(catalog, dict) else {**catalog.properties, "name": catalog.name}
    )
    if uri := settings.get("uri"):
        return redacted(re.sub(r"(?<=://)(?!/).*@|\?.*", "", uri))
    return f"catalog {settings.get('name', 'default')}"
