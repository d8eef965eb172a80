"""Spells out a change of an Iceberg table that the job leaves to the user."""

from __future__ import annotations

import json
import os
import shlex
import sys

from pyiceberg.catalog import Catalog
from pyiceberg.table import Table

from windowed_base.messages.redaction import redacted

# These settings say where the storage is. Credentials must come from the user's environment.
_PLACES = ("warehouse", "s3.endpoint", "s3.region", "gcs.service.host", "adls.account-name")


def describe_call(table: Table, call: str, imports: str = "") -> str:
    """Return the end of a sentence that says how to call a method of pyiceberg's table.

    Its last line is a shell command for a SQLite catalog, and works in any folder. For any other
    catalog it is Python, because a message must not show the catalog's login.

    Args:
        table: The table.
        call: The method with its arguments, such as `refresh()`.
        imports: The statements that the call needs, each followed by a semicolon and a space.
    """
    catalog = table.catalog
    file = find_sqlite_file(catalog)
    if file is None or not os.path.isfile(file):
        return f"load it with pyiceberg as `table`, and run:\n    {imports}table.{call}"
    settings = {"name": catalog.name, "uri": f"sqlite:///{file}"}
    settings |= {
        key: redacted(catalog.properties[key]) for key in _PLACES if key in catalog.properties
    }
    code = (
        f"{imports}from windowed_addons.lakes.iceberg.catalog import open_catalog;"
        f" open_catalog({as_literal(settings)}).load_table({as_literal('.'.join(table.name()))})"
        f".{call}"
    )
    return f"run:\n    {shlex.join([sys.executable, '-c', code])}"


def as_literal(value: str | dict[str, str]) -> str:
    """Return Python's text for a value. Its double quotes need no escapes in a shell's quotes."""
    return json.dumps(value, ensure_ascii=False)


def find_sqlite_file(catalog: Catalog) -> str | None:
    """Return the path of a SQLite catalog with links resolved, or None for any other catalog."""
    url = getattr(getattr(catalog, "engine", None), "url", None)
    if url is None or url.get_backend_name() != "sqlite":
        return None
    return os.path.realpath(url.database) if url.database else ""
