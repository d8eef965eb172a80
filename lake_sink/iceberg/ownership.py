"""Which catalog entry owns an Iceberg table's location, and may therefore delete files in it.

Iceberg's metadata has absolute paths. A copy of a SQLite catalog, or a table that was registered
again, points at the same files as its original, and knows nothing of the original's later commits.
"""

from __future__ import annotations

import os
import re
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from pyiceberg.catalog import Catalog
from pyiceberg.table import Table

from lake_sink.iceberg.listing import list_files
from windowed_addons.lakes.iceberg.watching import local_path

# This property has the address of the catalog entry.
OWNER = "windowed.owner"
_UNKNOWN = "unknown"
# With this one, the kit deletes the metadata files that the table no longer lists.
TRIMS_METADATA = "windowed.delete-old-metadata"
# Iceberg's own switch for that makes every writer delete them, whatever its catalog.
_LIBRARY_TRIMS = "write.metadata.delete-after-commit.enabled"
# The settings that tell catalogs at one address apart.
_SCOPES = ("prefix", "glue.id", "glue.region")


def describe_entry(catalog: Catalog, name: str | tuple[str, ...]) -> str:
    """Return the address of a table's entry, without secrets and with links resolved."""
    server = _describe_server(catalog)
    # The rows of a SQL catalog have its name. Any other catalog's name is only the client's.
    scopes = [catalog.name] if hasattr(catalog, "engine") else []
    scopes += [str(catalog.properties[key]) for key in _SCOPES if key in catalog.properties]
    return " ".join([server, *scopes, ".".join(Catalog.identifier_to_tuple(name))])


def list_missing_properties(table: Table, given: Mapping[str, str]) -> dict[str, str]:
    """Return what the next commit must set in a table that no release has claimed yet.

    Args:
        table: The table.
        given: The properties that the user has passed to the sink.
    """
    missing = {}
    if OWNER not in table.properties:
        with suppress(OSError):  # A job that may not list the files deletes none either.
            address = describe_entry(table.catalog, table.name())
            missing[OWNER] = _UNKNOWN if _may_be_copied(table) else address
    # The kit creates a table without columns, and up to 0.5.0 it turned the library's switch on.
    is_made_by_kit = not table.metadata.schemas[0].fields
    is_set_by_kit = is_made_by_kit and _LIBRARY_TRIMS not in given
    is_on = table.properties.get(_LIBRARY_TRIMS) == "true"
    if is_set_by_kit and is_on and TRIMS_METADATA not in table.properties:
        missing |= {_LIBRARY_TRIMS: "false", TRIMS_METADATA: "true"}
    return missing


def list_new_properties(catalog: Catalog, name: str, given: Mapping[str, str]) -> dict[str, str]:
    """Return the properties by which a new table belongs to this catalog entry."""
    trimming = {} if _LIBRARY_TRIMS in given else {TRIMS_METADATA: "true"}
    return {OWNER: describe_entry(catalog, name), **trimming}


def belongs_to_other(table: Table) -> bool:
    """Tell whether the table names another catalog entry as its owner, or looks like a copy."""
    return bool(find_other_owner(table)) and (OWNER in table.properties or _may_be_copied(table))


def find_other_owner(table: Table) -> str | None:
    """Say in sentences why this entry may not delete files, and how to change that, or None."""
    address = describe_entry(table.catalog, table.name())
    owner = table.properties.get(OWNER)
    if owner == address:
        return None
    whose = f"the catalog entry {owner!r}" if owner not in (None, _UNKNOWN) else "another catalog"
    return (
        f"Its files may belong to {whose}, as in a copy of a job's folder. If that one is no longer"
        f" in use, hand the table over by setting its property {OWNER} to {address!r}."
    )


def _describe_server(catalog: Catalog) -> str:
    if (file := _find_sqlite_file(catalog)) is not None:
        return f"sqlite:///{file}"
    # Only SQLAlchemy knows where the password of its URL ends.
    if (url := getattr(getattr(catalog, "engine", None), "url", None)) is not None:
        host = url.host or url.query.get("host") or url.query.get("unix_socket") or ""
        port = url.port or url.query.get("port")
        return f"{host}{f':{port}' if port else ''}/{url.database or ''}"
    without_login = str(catalog.properties.get("uri", "")).rpartition("@")[2]
    address = re.split(r"[?#]", without_login.rpartition("://")[2])[0]
    return address.rstrip("/") or type(catalog).__name__


def _may_be_copied(table: Table) -> bool:
    """Look for signs that a SQLite catalog is a copy of the one that has made the table."""
    if _find_sqlite_file(table.catalog) is None:
        return False
    warehouse = local_path(str(table.catalog.properties.get("warehouse", "")))
    location = local_path(table.location())
    if warehouse and location:
        is_in_warehouse = Path(location).resolve().is_relative_to(Path(warehouse).resolve())
        if not is_in_warehouse:
            return True
    files = list_files(table.io, table.location_provider().metadata_path)
    # A failed commit leaves a file with the next number, and another catalog's commits leave more.
    return max(map(_number_of, files), default=0) > _number_of(table.metadata_location) + 1


def _number_of(path: str) -> int:
    """Return the number in the name of a metadata file, or 0 for any other file."""
    found = re.search(r"/(\d+)-[^/]*\.metadata\.json\Z", path)
    return int(found[1]) if found else 0


def _find_sqlite_file(catalog: Catalog) -> str | None:
    url = getattr(getattr(catalog, "engine", None), "url", None)
    if url is None or url.get_backend_name() != "sqlite":
        return None
    return os.path.realpath(url.database) if url.database else ""
