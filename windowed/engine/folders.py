"""Makes a service wait for the local folders of its pipeline while they are away."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager

from windowed.model.components import Components
from windowed_base.clients.folders import check_folders, remember_folder
from windowed_base.contracts import ReadsFiles, StateStore, Storage, has_ability
from windowed_base.contracts.asking import written_folders
from windowed_base.messages.errors import FolderAway
from windowed_base.retries.waiting import current_waits
from windowlog.records import WINDOWS


@contextmanager
def blaming_folders() -> Iterator[None]:
    """Raise FolderAway in place of the block's error if a folder is away.

    A folder that goes in the middle of a window causes errors of many kinds, also in Spark.
    """
    try:
        yield
    except FolderAway:
        raise
    except Exception:
        check_folders()
        raise


def watch_folders(components: Components) -> None:
    """Check the folders that a service has seen, and remember those that have appeared since."""
    if current_waits().is_service:
        check_folders()
        # A target that is a single file may be taken away by its reader.
        for folder in filter(os.path.isdir, _list_folders(components)):
            remember_folder(folder)


def _list_folders(components: Components) -> Iterator[str]:
    if log := Storage.adapt(components.log.storage).folder:
        yield log
        yield os.path.join(log, WINDOWS)
    for source in components.inputs.values():
        if has_ability(source, ReadsFiles):
            yield from source.folders()
    for sink in components.sinks.values():
        yield from written_folders(sink)
    if components.store is not None:
        yield from StateStore.adapt(components.store).folders()
