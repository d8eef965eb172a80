"""The two parts of a name such as `crm.customers`."""

from __future__ import annotations

_DEFAULT_SCHEMAS = ("public", "main")


def schema_of(table: str) -> str:
    """Return the schema in a table's name, or an empty text."""
    return table.rpartition(".")[0]


def strip_schema(table: str) -> str:
    """Return a table's name without its schema."""
    return table.rpartition(".")[2]


def strip_default_schema(table: str) -> str:
    """Return `orders` for `public.orders` or `main.orders`, and any other name unchanged."""
    return strip_schema(table) if schema_of(table) in _DEFAULT_SCHEMAS else table


def is_pattern(name: str) -> bool:
    """Tell whether a name has a wildcard, and so stands for all names that match it."""
    return "*" in name or "?" in name
