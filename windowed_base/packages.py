"""The kit's packages, and how they do without an add-on that is not used or not there."""

from __future__ import annotations

import importlib
import importlib.util
from collections.abc import Callable, Mapping, Sequence
from typing import Any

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


def has_module(name: str) -> bool:
    """Tell whether a module is there, such as the folder `jdbc_sink.ownership` of an add-on.

    Ask this instead of catching ImportError, so that a fault inside an add-on never turns it off.
    """
    try:
        return importlib.util.find_spec(name) is not None
    except ImportError:
        return False


def offer_on_demand(
    namespace: dict[str, Any], names_by_module: Mapping[str, Sequence[str]]
) -> tuple[Callable[[str], Any], Callable[[], list[str]]]:
    """Return the `__getattr__` and `__dir__` of a public module that imports names at first use.

    The module also imports these names under TYPE_CHECKING, for editors and for the import rules.

    Args:
        namespace: The module's globals.
        names_by_module: The names to offer, by the module that defines them.
    """
    modules = {name: module for module, names in names_by_module.items() for name in names}
    own_name = namespace["__name__"]

    def find(name: str) -> Any:
        """Import a name. A submodule is found too, as if the package had imported it."""
        if name in modules:
            namespace[name] = getattr(importlib.import_module(modules[name]), name)
            return namespace[name]
        if not name.startswith("_") and has_module(f"{own_name}.{name}"):
            return importlib.import_module(f"{own_name}.{name}")
        raise AttributeError(f"module {own_name!r} has no attribute {name!r}")

    return find, lambda: sorted({*namespace, *modules})
