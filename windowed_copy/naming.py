"""Names a copy's pipeline, its input and the folder of its log.

Never change how the names are made: users' logs have them. The pipeline is named after the target.
With a moved source or a lost log, the target's ledger then refuses the run, where a new name would
copy every row again.
"""

from __future__ import annotations

import hashlib
import os
import re
from pathlib import Path

from windowed.copies.saved_copies import COPIES_FOLDER, JOB_FILE, list_saved_jobs
from windowed_addons.copies.declarations import CopyRequest, LocalPath, NamesTopics
from windowed_addons.copies.declarations.names import make_identifier
from windowed_base.clients.local_paths import HOME
from windowed_base.model.table_names import strip_schema
from windowed_base.model.templates import filled
from windowed_copy.job_file import read_saved_target
from windowed_copy.paths import is_same_place
from windowed_copy.request import is_mirror

LOG_FOLDER = "log"

_FOLDER_NAME_BYTES = 200


class CopyNames:
    """The names of one copy.

    They come from the request as it was typed, so they stay when a pattern matches other tables.
    """

    def __init__(self, request: CopyRequest) -> None:
        self._request = request
        self._connector = request.target_connector
        self._table_labels = _label_tables(request)
        first_label = self._table_labels[0] if self._table_labels else "rows"
        self._title = make_identifier(strip_schema(first_label))

    @property
    def pipeline(self) -> str:
        """The name of the pipeline, under which the target's ledger knows the copy."""
        return self._request.line.name or f"copy-{self._title}"

    @property
    def input(self) -> str:
        """The name of the pipeline's input."""
        request = self._request
        if is_mirror(request):
            return "changes"
        if request.target.has_template and isinstance(request.source_connector, NamesTopics):
            return "topics"
        return self._title

    def folder_for(self, target_place: str) -> Path:
        """Return the folder of the log and the saved job, for one spelling of the target."""
        usual_folder = self._name_folder_by_words(target_place)
        path = self._connector.find_local_path(target_place)
        if path is None:
            return usual_folder
        digest = hashlib.sha256(os.fsencode(os.path.relpath(os.path.realpath(path.expanded))))
        spare_folder = Path(f"{usual_folder}-{digest.hexdigest()[:8]}")
        # Targets such as x/y and x-y have the same words. An existing one may have been moved here.
        is_new_target = not os.path.lexists(path.expanded)
        if spare_folder.exists() or (is_new_target and self._serves_existing_target(usual_folder)):
            return spare_folder
        return usual_folder

    def _serves_existing_target(self, folder: Path) -> bool:
        place = read_saved_target(folder / JOB_FILE)
        path = self._connector.find_local_path(place) if place else None
        return path is not None and os.path.lexists(path.expanded)

    def _name_folder_by_words(self, target_place: str) -> Path:
        place_words = self._connector.split_place(target_place)
        words = [*place_words, *self._table_labels, self._request.line.name]
        name = re.sub(r"[^\w.-]+", "_", "-".join(word for word in words if word))
        short_name = name.encode()[-_FOLDER_NAME_BYTES:].decode(errors="ignore")
        return COPIES_FOLDER / (short_name or self._title)

    def find_first_spelling(self) -> str:
        """Return the target's place as it was spelled when the copy began, which names its folder.

        A new copy gets the first spelling whose folder does not belong to another target.
        """
        typed_place = self._request.target.place
        path = self._connector.find_local_path(typed_place)
        if path is None:
            return typed_place
        saved_places = _read_saved_targets()
        if path.spelled.startswith(HOME):
            # Before 0.5.0, delta:~/t went to ./~/t if a copy into delta:t existed. It stays there.
            literal_place = path.prefix + os.path.abspath(path.spelled) + path.suffix
            if saved_places.get(self.folder_for(literal_place)) == literal_place:
                return literal_place
        usable_spellings = []
        for spelling in self._list_spellings(path, list(saved_places.values())):
            # The copies into shop.db and ../shop.db would have folders of the same name.
            folder_owner = saved_places.get(self.folder_for(spelling), spelling)
            if self._leads_to_target(spelling) and self._leads_to_target(folder_owner):
                usable_spellings.append(spelling)
        for entry in (LOG_FOLDER, JOB_FILE):
            for spelling in usable_spellings:
                if (self.folder_for(spelling) / entry).exists():
                    return spelling
        return usable_spellings[0] if usable_spellings else typed_place

    def _leads_to_target(self, place: str) -> bool:
        return is_same_place(self._connector, self._request.target.place, place)

    def _list_spellings(self, path: LocalPath, saved_places: list[str]) -> list[str]:
        """List the places that may be spellings of the target, beginning with the typed one."""
        typed_place = self._request.target.place
        other_paths = []
        for place in saved_places:
            if saved_path := self._connector.find_local_path(place):
                other_paths += [saved_path.expanded, saved_path.spelled]
        real_path = os.path.realpath(path.expanded)
        other_paths += [os.path.abspath(path.expanded), os.path.relpath(real_path), real_path]
        spellings = [typed_place]
        spellings += [path.prefix + other_path + path.suffix for other_path in other_paths]
        # A saved URL may also differ before its path, as jdbc:sqlite:shop.db does.
        engine = _driver_and_settings(typed_place)
        spellings += [place for place in saved_places if _driver_and_settings(place) == engine]
        return spellings


def _label_tables(request: CopyRequest) -> list[str]:
    """Return words for what the copy writes. They must stay when tables or topics are added."""
    line = request.line
    if is_mirror(request):
        return request.source_connector.split_place(request.source.place)[-1:]
    if request.target.has_template:
        placeholder = "each_table" if request.source_takes_table else "each_topic"
        return [filled(request.target.tables[0], placeholder)]
    if request.source_takes_table and request.source.is_many:
        return [make_identifier(" ".join(["tables", *line.table, *line.from_table]))]
    return request.target.tables


def _read_saved_targets() -> dict[Path, str]:
    """Return the target's place for the folder of each copy that has a saved job."""
    places = {}
    for job_path in list_saved_jobs():
        if place := read_saved_target(job_path):
            places[job_path.parent] = place
    return places


def _driver_and_settings(url: str) -> tuple[str, str]:
    """Return what a database's URL says besides its file."""
    driver = url.removeprefix("jdbc:").partition(":")[0]
    settings = url.partition("?")[2]
    return driver, settings
