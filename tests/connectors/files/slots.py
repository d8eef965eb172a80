"""Divides a window among the slots of a session that is never started."""

from types import SimpleNamespace

from connectors.files.filesystems.local import LocalFileSystem
from connectors.files.filesystems.locator import Locator
from connectors.files.formats import find_format
from connectors.files.planning.index import FileRange
from connectors.files.reading.scans import Scanner
from connectors.files.reading.shares import divide_window


def session_with(slots):
    return SimpleNamespace(sparkContext=SimpleNamespace(defaultParallelism=slots))


def locator_of(folder):
    return Locator(LocalFileSystem(str(folder)), "rows", walk=None)


def whole_files(folder):
    """Return a range for each file, in the order of their names."""
    found = {path.name: locator_of(folder).status(path.name) for path in sorted(folder.iterdir())}
    return [
        FileRange(name, status.id, status.size, status.mtime_ns, 0, status.size, "", "")
        for name, status in found.items()
    ]


def divide(pieces, format_name, slots, folder="/nowhere"):
    scanner = Scanner(locator_of(folder))
    return divide_window(session_with(slots), find_format(format_name), pieces, scanner)


def divide_folder(folder, format_name, slots):
    return divide(whole_files(folder), format_name, slots, folder)
