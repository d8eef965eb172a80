"""Finds the storage for a URL.

To add a storage, put one file with a subclass of `UrlStorage` in this package, and test it with
`windowed.testing.StorageContract`. All files here are imported when a URL is opened, so import a
client library only inside the methods that use it.
"""

from __future__ import annotations

import importlib
import inspect
from abc import abstractmethod
from typing import ClassVar

from windowed_base.contracts import Storage
from windowed_base.discovery import module_names


class UrlStorage(Storage):
    """A storage that `log=` and `mirror=` select by the scheme of a URL.

    Attributes:
        schemes: The schemes that it serves, such as `("s3", "gs")`.
        url_example: The form of its URLs, shown when a user passes an unsupported location.
    """

    schemes: ClassVar[tuple[str, ...]] = ()
    url_example: ClassVar[str] = ""

    @abstractmethod
    def __init__(self, url: str) -> None:
        """Parse the URL without any I/O. Raise `BadArgument(argument="url", …)` if invalid."""

    @classmethod
    def accepts(cls, scheme: str) -> bool:
        """Return whether it serves a scheme (the text before `://`) that no storage lists.

        Override this for an open set of schemes, such as the dialects of a database library.
        """
        return False


def url_storages() -> list[type[UrlStorage]]:
    """Return the storages that this package's files define, in order of file name."""
    package = importlib.import_module(__package__)
    names = [f"{package.__name__}.{file}" for file in module_names(package.__path__)]
    return [
        kind
        for name in names
        for _, kind in inspect.getmembers(importlib.import_module(name), inspect.isclass)
        if kind.__module__ == name and issubclass(kind, UrlStorage) and not inspect.isabstract(kind)
    ]


def storage_for(scheme: str) -> type[UrlStorage] | None:
    """Return the storage that lists `scheme`, else one that accepts it, else None."""
    kinds = url_storages()
    listed = next((kind for kind in kinds if scheme in kind.schemes), None)
    return listed or next((kind for kind in kinds if kind.accepts(scheme)), None)
