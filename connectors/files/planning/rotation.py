"""What a file's name says about the file that it was rotated or copied from."""

from __future__ import annotations

import posixpath
import re

from ..filesystems.compression import SUFFIXES

# app.log.1, app.log-20240131, app.log.2024-01-31_12, app.log.old
_ROTATED = re.compile(r"(.+?)[-._](?:\d[-._\dT:]*|old)", re.DOTALL)
_STAMP = re.compile(r"[-._](?:\d[-._\dT:]*|old)")
_NUMBERED = re.compile(r"(.+)\.(0|[1-9]\d{0,2})", re.DOTALL)
_SEPARATOR = re.compile(r"[-._ ~(]")


def name_of(path: str) -> str:
    """Return the file's name without its folder and its compression suffix."""
    return uncompressed(path).rpartition("/")[2]


def uncompressed(path: str) -> str:
    """Return the path without its compression suffix."""
    dot = path.rfind(".")
    return path[:dot] if path[dot:] in SUFFIXES else path


def unrotated(path: str) -> str:
    """Return the path before any rotation: `a/app.log` for `a/app.log.2.gz`."""
    found = _ROTATED.fullmatch(name_of(path))
    return posixpath.join(posixpath.dirname(path), found[1]) if found else uncompressed(path)


def earlier_names(path: str) -> set[str]:
    """Return the names that this one extends, as `app.log.bak` and `app-1.log` extend `app.log`."""
    name = name_of(path)
    extension = posixpath.splitext(name)[1]
    stems = {name[: found.start()] for found in _SEPARATOR.finditer(name, 1)}
    names = stems | {stem + extension for stem in stems}
    if numbered := _NUMBERED.fullmatch(name):
        names |= {f"{numbered[1]}.{number}" for number in range(int(numbered[2]))}
    return names - {name}


def earlier_paths(path: str) -> set[str]:
    """Return `earlier_names` in this folder and, for logrotate's `olddir`, in its parent."""
    folder = posixpath.dirname(path)
    folders = folder, posixpath.dirname(folder)
    return {posixpath.join(each, name) for name in earlier_names(path) for each in folders}


def original_paths(path: str) -> list[str]:
    """Return the paths of which this one may name a copy. logrotate's `olddir` is a subfolder."""
    folder = path.rpartition("/")[0]
    folders = [f and f"{f}/" for f in dict.fromkeys([folder, folder.rpartition("/")[0]])]
    names = sorted({name_of(path), *earlier_names(path)})
    return [f + name for f in folders for name in names if f + name != path]


def is_renumbered(old: str, new: str) -> bool:
    """Tell whether the names are like `app.log.1` and `app.log.2`."""
    first, second = _NUMBERED.fullmatch(name_of(old)), _NUMBERED.fullmatch(name_of(new))
    return bool(first and second and first[1] == second[1] and int(first[2]) < int(second[2]))


def is_rotation(old: str, new: str) -> bool:
    """Tell whether rotation or compression turns the name `old` into `new`."""
    before, after = name_of(old), name_of(new)
    if before == after:
        return old != new and uncompressed(old) == uncompressed(new)
    if is_renumbered(old, new):
        # Without compression this may just as well be the next file of a series.
        return uncompressed(new) != new and uncompressed(old) == old
    stem, extension = posixpath.splitext(before)
    stamp = _STAMP.pattern
    # app.1.log and app-20240131.log are rotations, but data-2.csv is usually other data.
    inner = stamp if uncompressed(new) != new else rf"(?=\.|.\d{{4}}){stamp}"
    either = f"{re.escape(before)}{stamp}|{re.escape(stem)}{inner}{re.escape(extension)}"
    return after.startswith(stem) and re.fullmatch(either, after) is not None
