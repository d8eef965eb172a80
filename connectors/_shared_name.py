"""Keeps a project's own `connectors` importable where Python has given that name to the kit.

That happens to a folder without `__init__.py`, and to anything that follows the kit in `sys.path`.
Programs may import the kit's modules by this name too, so the two share it: what the kit's module
lacks is looked up in the project's file of the same name.
"""

from __future__ import annotations

import importlib
import importlib.util
import os
import pkgutil
import re
import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from importlib.machinery import ModuleSpec, PathFinder
from types import ModuleType
from typing import Any

from windowed_base.messages.errors import KitWarning, warn
from windowed_base.packages import is_own_file

_PACKAGE = "connectors"
# The project's hidden modules, by their files.
_hidden_modules: dict[str | None, ModuleType] = {}


class SharedPath(Sequence[str]):
    """The kit's folder, and then the project's. It follows `sys.path`, as a namespace's does."""

    def __init__(self, own_folder: str) -> None:
        self._own_folder = own_folder

    def __iter__(self) -> Iterator[str]:
        yield self._own_folder
        for spec in _list_other_packages():
            yield from spec.submodule_search_locations or ()

    def __getitem__(self, index: Any) -> Any:
        return [*iter(self)][index]

    def __len__(self) -> int:
        return sum(1 for _ in self)


def _list_other_packages() -> Iterator[ModuleSpec]:
    for entry in sys.path:
        finder = pkgutil.get_importer(entry or os.getcwd())
        spec = finder.find_spec(_PACKAGE) if finder else None
        if spec is not None and not is_own_file(spec.origin):
            yield spec


def share_name(package: ModuleType) -> None:
    """Let the package, and each of its modules whose name the project has too, find theirs."""
    own_folder = package.__path__[0]
    package.__path__ = SharedPath(own_folder)  # type: ignore[assignment]
    _fall_back(package, _list_other_packages)
    their_folders = list(package.__path__)[1:]
    for own in pkgutil.iter_modules([own_folder]) if their_folders else ():
        name = f"{_PACKAGE}.{own.name}"
        if (theirs := PathFinder.find_spec(name, their_folders)) is not None:
            module = importlib.import_module(name)
            if own.ispkg:
                module.__path__.extend(theirs.submodule_search_locations or ())
            _fall_back(module, [theirs].__iter__)


def _fall_back(module: ModuleType, list_theirs: Callable[[], Iterable[ModuleSpec]]) -> None:
    find_own = vars(module).get("__getattr__")

    def find(name: str) -> Any:
        if find_own is not None:
            with suppress(AttributeError):
                return find_own(name)
        # Tools and Python's importer ask for many names, which must not run the project's file.
        is_submodule = PathFinder.find_spec(name, vars(module).get("__path__", [])) is not None
        for spec in () if name.startswith("__") or is_submodule else list_theirs():
            if re.search(rf"\b{name}\b|\bimport \*", _read_source(spec)):
                return getattr(_run_once(spec), name)
        raise AttributeError(f"module {module.__name__!r} has no attribute {name!r}", obj=module)

    vars(module)["__getattr__"] = find
    for spec in list_theirs():
        _warn_of_equal_names(module, spec)


def _run_once(spec: ModuleSpec) -> ModuleType:
    if spec.origin not in _hidden_modules:
        assert spec.loader is not None, "it has a source"
        module = _hidden_modules[spec.origin] = importlib.util.module_from_spec(spec)
        try:
            spec.loader.exec_module(module)
        except BaseException:
            del _hidden_modules[spec.origin]
            raise
    return _hidden_modules[spec.origin]


def _read_source(spec: ModuleSpec) -> str:
    """Return "" for a folder without `__init__.py`."""
    read = getattr(spec.loader, "get_source", None)
    return (read(spec.name) if read and spec.origin else None) or ""


def _warn_of_equal_names(module: ModuleType, theirs: ModuleSpec) -> None:
    """The kit's name wins, because a released program may mean it."""
    defined = re.findall(r"(?m)^(?:class|def) (\w+)", _read_source(theirs))
    if names := sorted(set(defined).intersection(getattr(module, "__all__", ()))):
        text = (
            f"Both {theirs.origin} and {module.__file__} define {', '.join(names)}, and"
            f" {module.__name__} has the latter. To get yours, give your folder {_PACKAGE} a file"
            " __init__.py, and put it first in sys.path. Then import the kit's from windowed."
        )
        warn(KitWarning(text))
