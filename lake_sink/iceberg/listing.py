"""Lists the files of an Iceberg table, which pyiceberg's FileIO cannot do."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from pyarrow.fs import FileSelector
from pyiceberg.io.pyarrow import PyArrowFileIO

from windowed_addons.lakes.iceberg.watching import call_storage


def list_files(io: Any, folder: str) -> Iterator[str]:
    """Return the locations of all files below a folder."""
    locations: Iterator[str] = call_storage(io.properties, folder, _list_files, io, folder)
    return locations


def _list_files(io: Any, folder: str) -> Iterator[str]:
    if isinstance(io, PyArrowFileIO):
        scheme, host, root = io.parse_location(folder, io.properties)
        selector = FileSelector(root, allow_not_found=True, recursive=True)
        found = io.fs_by_scheme(scheme, host).get_file_info(selector)
        paths = (file.path for file in found if file.is_file)
    else:
        files = io.new_input(folder)._fs
        root = files._strip_protocol(folder)
        files.invalidate_cache()
        paths = files.find(root)
    return (folder + path.removeprefix(root) for path in paths)
