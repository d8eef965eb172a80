"""What a sink and an input both know of a database, and how other packages add a database."""

from __future__ import annotations

from windowlog.access.sql.databases.catalog import Catalog
from windowlog.access.sql.databases.types import Types


class Description:
    """The base of the sink's `Database` and the input's `Source`, which add parts of their own."""

    types_class: type[Types] = Types
    catalog_class: type[Catalog] = Catalog

    def __init__(self) -> None:
        self.types = self.types_class()
        self.catalog = self.catalog_class(self.types)
