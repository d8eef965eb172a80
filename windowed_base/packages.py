"""The kit's packages."""

from __future__ import annotations

SHARED = ("windowed_base", "windowed_addons")
PACKAGES = (
    *SHARED,
    "windowlog",
    "connectors",
    "jdbc_sink",
    "file_sink",
    "lake_sink",
    "windowed",
    "windowed_copy",
)


def logger_name(module: str) -> str:
    """Return the name of a module's logger. Shared modules log under `windowlog`."""
    package, dot, rest = module.partition(".")
    return f"windowlog{dot}{rest}" if package in SHARED else module
