"""Keeps a service from taking a local folder that is away, as on an unmounted share, for a new one.

At a start, a missing log or target means a first run, and an empty source has no files. Once a
service has seen the folder, either conclusion could lose rows or repeat them.
"""

from __future__ import annotations

import os

from windowed_base.messages.errors import FolderAway, Outage
from windowed_base.retries.waiting import current_waits


def remember_folder(path: str) -> None:
    """Have a service wait for this folder or file from now on, if it is local and exists."""
    waits = current_waits()
    is_new = waits.is_service and path not in waits.folders
    if is_new and os.path.isabs(path) and os.path.exists(path):
        mount = os.path.realpath(path)
        while not os.path.ismount(mount):
            mount = os.path.dirname(mount)
        waits.folders[path] = mount


def forget_folder(path: str) -> None:
    """Note that the run itself deletes this folder, with all that is in it."""
    folders = current_waits().folders
    for known in list(folders):
        if f"{known}/".startswith(f"{path}/"):
            folders.pop(known, None)


def check_folders() -> None:
    """Raise FolderAway if any remembered folder is away.

    Call it before you create a folder, and before you conclude anything from a missing file.
    """
    for path, mount in sorted(current_waits().folders.items()):
        if reason := _explain_absence(path, mount):
            raise FolderAway(path=path, reason=reason).may_be(Outage.MISSING)


def _explain_absence(path: str, mount: str) -> str | None:
    reason = None
    try:
        # This comes first, because it makes an automounter mount the share again.
        os.stat(path)
    except PermissionError:
        return None  # The folder's user has a better message for that.
    except OSError as error:
        reason = error.strerror
    # An unmounted share leaves its mount point behind as an ordinary folder.
    return reason if os.path.ismount(mount) else f"nothing is mounted at {mount}"
