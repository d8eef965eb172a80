"""Declares a folder or a single file as a target of `windowed copy`."""

from __future__ import annotations

import os

from windowed_addons.copies.declarations import (
    Call,
    CopyRequest,
    Frames,
    LocalPath,
    Location,
    UsageError,
)
from windowed_addons.copies.declarations.abilities import FillsTemplate
from windowed_addons.copies.declarations.options import select_access_options
from windowed_addons.copies.declarations.places import (
    DATA_FILE_SUFFIX,
    FILE_SCHEMES,
    name_rejects_folder,
    parse_local_path,
    split_folder_words,
)
from windowed_base.clients.local_paths import expand_path


class FileTarget(FillsTemplate):
    """Builds a FileSink. It also gets each path that has no scheme and is not a database."""

    schemes = FILE_SCHEMES
    flags = ("--changes", "--replace", "--replace-by", "--evolve", "--take-over", "--if-deleted")

    def split_place(self, place: str) -> list[str]:
        """Return the names in the path."""
        return split_folder_words(place)

    def find_local_path(self, place: str) -> LocalPath | None:
        """Return the path, unless it is in a bucket or on HDFS."""
        return parse_local_path(place)

    def explain_refusal(self, flag: str) -> str | None:
        """Say that files have no keys."""
        return f"{flag} needs a table, and the target is a folder."

    def build_sink(self, request: CopyRequest, frames: Frames) -> Call:
        """Return the sink of a folder, or of one file if the path ends like `out.csv`."""
        line = request.line
        place = request.target.place
        path = expand_path(place)
        if os.path.isdir(f"{path}/_delta_log"):
            raise UsageError(
                f"{place} is a Delta table, which takes no plain files.",
                ("write to that table", line.with_flags(target=f"delta:{place}")),
            )
        options = line.mode_options if line.replaces_rows else {}
        if line.evolve:
            options["evolve"] = "add_columns"
        options |= request.target.options
        format_options = options.get("options", {})
        if DATA_FILE_SUFFIX.search(path) and not os.path.isdir(path):
            options = {"single_file": True, **options}
        elif options.get("format") == "csv" and isinstance(format_options, dict):
            options["options"] = {"header": True, **format_options}
        return Call("file_sink.FileSink", (place,), options)

    def build_rejects_sink(self, target: Location, sink_call: Call) -> Call | None:
        """Return the sink of the folder `out_rejects` for the target `out/` or `out.csv`."""
        path = target.place.rstrip("/")
        if sink_call.options.get("single_file"):
            path = DATA_FILE_SUFFIX.sub("", path)
        folder = name_rejects_folder(path)
        if folder is None:
            return None
        return Call(sink_call.function, (folder,), select_access_options(sink_call.options))
