"""Finds out whether a job has moved, and where its log has gone."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import closing, suppress
from glob import escape, iglob
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING

from windowed.recovery.local_places import local_path_in
from windowed_base.clients.local_paths import is_deleted_by_yarn
from windowed_base.contracts import OwnsResources, has_ability
from windowed_base.messages.errors import KitError
from windowlog import records
from windowlog.log import WindowLog

if TYPE_CHECKING:
    from windowed.model.components import Components
    from windowed.recovery.facts import Facts
    from windowed_base.model.window import Window

# A copy's log is .windowed/NAME/log, so the fourth part from the end is the working directory.
_PARTS_VARIED = 4
_LOGS_OPENED_MAX = 200


# ----------------------------------------------------------------------------
# A job that has moved


def shares_moved_folder(components: Components, facts: Facts, name: str) -> bool:
    """Tell whether an input's files, the log and the targets are all in one folder that was moved.

    It may also have been copied. The copy then shares nothing that it changes with its original.
    """
    old = facts.recorded_inputs().get(name)
    new = facts.configured_inputs().get(name)
    if old is None or new is None or old.kind != new.kind:
        return False
    if any(
        one.is_consumed or has_ability(one, OwnsResources) for one in components.inputs.values()
    ):
        return False
    locations = [components.guard.locate_sink(sink) for sink in components.sinks.values()]
    places = [components.log.describe(), *(one.address if one else "" for one in locations)]
    if facts.state is not None:
        places.append(facts.state.where)
    folder = _find_moved_folder(old.place, new.place)
    return folder is not None and all(_is_within(place, folder) for place in places)


def _find_moved_folder(old_place: str, new_place: str) -> Path | None:
    """Return /data/sales for a move from /data/project/landing to /data/sales/landing."""
    old, new = Path(old_place), Path(new_place)
    if not (old.is_absolute() and new.is_absolute()):
        return None
    while old.name and old.name == new.name:
        old, new = old.parent, new.parent
    # What lies in a parent of the old folder may have been there all along.
    return None if old.is_relative_to(new) else new.resolve()


def _is_within(place: str, folder: Path) -> bool:
    path = local_path_in(place)
    return path is not None and Path(path).resolve().is_relative_to(folder)


# ----------------------------------------------------------------------------
# A log in another folder


def find_log_nearby(components: Components, facts: Facts) -> str | None:
    """Return a folder near the configured one whose log has the windows that the sinks hold."""
    configured = Path(components.log.describe())
    if not configured.is_absolute() or not facts.ledger_entries:
        return None
    for folder in islice(_list_logs_near(configured), _LOGS_OPENED_MAX):
        if folder == configured or is_deleted_by_yarn(folder):
            continue
        if _serves_sinks(folder, components, facts):
            is_below = folder.is_relative_to(Path.cwd())
            return os.path.relpath(folder) if is_below else str(folder)
    return None


def list_windows_nearby(components: Components) -> Iterator[Window]:
    """Yield the newest window of each log of this pipeline's name that lies near its own."""
    configured = Path(components.log.describe())
    folders = _list_logs_near(configured) if configured.is_absolute() else ()
    for folder in islice(folders, _LOGS_OPENED_MAX):
        window = None
        with suppress(KitError, OSError), closing(WindowLog(folder)) as log:
            log.open(components.pipeline, "")
            window = log.scan().window
        if window is not None:
            yield window


def _list_logs_near(path: Path) -> Iterator[Path]:
    """Yield the logs whose path has one folder of another name, one more, or one less."""
    names = [escape(name) for name in path.parts]
    for index in range(max(1, len(names) - _PARTS_VARIED), len(names))[::-1]:
        for variant in (["*"], ["*", names[index]], []):
            pattern = Path(*names[:index], *variant, *names[index + 1 :], records.HEADERS)
            yield from (Path(headers).parent for headers in iglob(str(pattern)))


def _serves_sinks(folder: Path, components: Components, facts: Facts) -> bool:
    """A copy of a target has the same ledger, so the log's own target must not be elsewhere."""
    with suppress(KitError, OSError), closing(WindowLog(folder)) as log:
        header = log.open(components.pipeline, "")
        if any(entry.log_id != header.log_id for entry in facts.ledger_entries):
            return False
        log.scan()
        newest_entry = max(facts.ledger_entries, key=lambda entry: entry.window_id)
        window = log.read(newest_entry.window_id)
        for name in window.locations.keys() & components.sinks.keys():
            location = components.guard.locate_sink(components.sinks[name])
            if location is not None and not location.stands_for(window.locations[name]):
                return False
        return window.digest == newest_entry.digest
    return False
