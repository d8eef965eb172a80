"""Tells unfinished uploads by their names.

SFTP clients and browsers rename such a file when it is complete. If the transfer breaks off, the
next attempt sends the same records in a new file.
"""

from __future__ import annotations

import os
import re
from dataclasses import replace

from pyarrow import compute

from ..filesystems.base import FileId, Seen, Tree
from ..filesystems.file_table import FileTable

_UPLOADS = (".filepart", ".crdownload")
# A job of version 0.6.0 may have read half of such a file, so these have a flag of their own.
_DOWNLOADS = (".part", ".partial", ".download", ".opdownload")


def upload_suffixes(glob: str, *, uploads: bool = True, downloads: bool = True) -> tuple[str, ...]:
    """Return the suffixes to leave out, except those that this pattern names.

    The flags are `omits_uploads` and `omits_downloads` of `Index`. A new job has both.
    """
    file_name = glob.rpartition("/")[2]
    suffixes: list[str] = []
    if uploads:
        suffixes += (suffix for suffix in _UPLOADS if suffix.removeprefix(".") not in file_name)
    if downloads:
        # These are ordinary words too: `*.{csv,part}` and `*part` name a suffix, unlike `part-*`.
        extensions = re.findall(r"\w+", re.split(r"[.*]", file_name, maxsplit=1)[-1])
        suffixes += (suffix for suffix in _DOWNLOADS if suffix.removeprefix(".") not in extensions)
    return tuple(suffixes)


def without_uploads(tree: Tree, suffixes: tuple[str, ...]) -> tuple[Tree, list[str]]:
    """Return a listing without unfinished uploads, and the paths of those that its pattern selects.

    They are not kept among the tree's `others`, where one could succeed a file that was read.
    """

    def finished(listed: dict[FileId, Seen]) -> dict[FileId, Seen]:
        """Return the files that are no uploads."""
        return {i: seen for i, seen in listed.items() if not seen.path.endswith(suffixes)}

    files = tree.files
    paths: list[str] = []
    if isinstance(files, FileTable):
        for suffix in suffixes:
            is_upload = compute.ends_with(files.table["path"], suffix)
            if compute.any(is_upload).as_py():
                paths += map(os.fsdecode, files.table["path"].filter(is_upload).to_pylist())
                files = files.filter(compute.invert(is_upload))
    else:
        paths += (seen.path for seen in files.values() if seen.path.endswith(suffixes))
        files = finished(files)
    return replace(tree, files=files, others=finished(tree.others)), sorted(paths)
