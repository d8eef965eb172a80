"""Declares `delta:PATH` and `iceberg:CATALOG` as sources of `windowed copy`."""

from __future__ import annotations

import os
from abc import abstractmethod
from typing import Any

from windowed_addons.copies.declarations import (
    Call,
    CopyRequest,
    Frames,
    Location,
    SourceDeclaration,
    UsageError,
)
from windowed_addons.copies.declarations.options import drop_empty, split_commas
from windowed_addons.copies.declarations.places import parse_local_path, split_words
from windowed_base.model.table_names import strip_schema
from windowed_base.rows.column_choice import ColumnChoice

_FLAGS = (
    "--changes",
    "--key",
    "--columns",
    "--exclude-columns",
    "--rename",
    "--replace",
    "--replace-by",
)


class LakeSource(SourceDeclaration):
    """Chooses by the flags whether a table's appends, its changes or all its rows are read."""

    def split_place(self, place: str) -> list[str]:
        """Return the names in the path, or the catalog's name."""
        return split_words(_strip_scheme(place))

    def check_request(self, request: CopyRequest) -> None:
        """Refuse -s options that would not change the target's mode too, and an endless loop."""
        line = request.line
        options = request.source.options
        if options.keys() & {"scope", "key"}:
            key = (",".join(split_commas(options["key"])),) if "key" in options else line.key
            scope = options.get("scope", "changes")
            with_flags = line.without("scope", "key").with_flags(
                key=key, changes=scope == "changes", replace=scope == "all"
            )
            raise UsageError(
                "A copy chooses what it reads with --changes, --key and --replace, not with -s.",
                ("use those flags", with_flags),
            )
        if self._is_target(request):
            raise UsageError(
                "The target is the source itself, or one lies in the other. Name another target."
            )

    def describe_frames(self, input_call: Call) -> Frames:
        """Changes carry their key, so the sink follows when a column of the key is renamed."""
        are_changes = input_call.options.get("scope") == "changes"
        return Frames(are_keyed_changes=are_changes, have_own_keys=are_changes)

    @abstractmethod
    def _is_target(self, request: CopyRequest) -> bool:
        """Tell whether the copy would write into the table that it reads."""

    def _build_options(self, request: CopyRequest) -> dict[str, Any]:
        options = request.source.options
        if request.line.replaces_rows:
            return {"scope": "all"} | options
        if not _needs_changes(request):
            return options
        # --key takes the new name of a renamed column, and the input takes the table's.
        choice = ColumnChoice((), options.get("rename"))
        table = self.suggest_table(request.source)
        key = [choice.source_name(table, name) for name in split_commas(request.line.key)]
        return drop_empty(scope="changes", key=key) | options


class DeltaSource(LakeSource):
    """Builds a DeltaInput."""

    schemes = ("delta",)
    flags = _FLAGS

    def suggest_table(self, source: Location) -> str:
        """Name the target's table after the source's folder."""
        words = self.split_place(source.place)
        return words[-1] if words else super().suggest_table(source)

    def check_request(self, request: CopyRequest) -> None:
        """Also refuse changes without a key, because a Delta table declares none."""
        super().check_request(request)
        if _needs_changes(request) and not request.line.key:
            raise UsageError(
                "The changes of a Delta table need --key with the columns that identify a row.",
                ("use the column id, if that is the key", request.line.with_flags(key=("id",))),
            )

    def build_input(self, request: CopyRequest) -> Call:
        """Return the input of the table at the path."""
        path = _strip_scheme(request.source.place)
        return Call("connectors.DeltaInput", (path,), self._build_options(request))

    def _is_target(self, request: CopyRequest) -> bool:
        if not {"delta", "file"} & set(request.target_connector.schemes):
            return False
        written = _resolve_folder(request.target.place)
        read = _resolve_folder(_strip_scheme(request.source.place))
        # VACUUM of the outer table would delete the files of the inner one.
        return written.startswith(read) or read.startswith(written)


class IcebergSource(LakeSource):
    """Builds an IcebergInput."""

    schemes = ("iceberg",)
    flags = ("--table", *_FLAGS)

    def suggest_table(self, source: Location) -> str:
        """Return the table's name without its namespace."""
        return strip_schema(source.tables[0]) if source.tables else super().suggest_table(source)

    def build_input(self, request: CopyRequest) -> Call:
        """Return the input of the table that --from-table or --table names in the catalog."""
        source = request.source
        options = {
            "catalog": _strip_scheme(source.place),
            "table": source.tables[0] if source.tables else None,
            **self._build_options(request),
        }
        return Call("connectors.IcebergInput", options=options)

    def _is_target(self, request: CopyRequest) -> bool:
        source = request.source
        target = request.target
        if request.target_connector.schemes != self.schemes or source.tables != target.tables:
            return False
        catalog = source.options.get("catalog", _strip_scheme(source.place))
        return bool(catalog == target.options.get("catalog", target.place))


def _strip_scheme(place: str) -> str:
    return place.partition(":")[2].removeprefix("//")


def _resolve_folder(place: str) -> str:
    """Return one spelling of a folder's path or URL, with a slash at its end."""
    path = parse_local_path(place)
    return (os.path.realpath(path.expanded) if path else place).rstrip("/") + "/"


def _needs_changes(request: CopyRequest) -> bool:
    """With --order-by, a history is made from appended rows."""
    line = request.line
    mode = request.target.options.get("mode")
    return line.changes or mode == "apply_changes" or (mode == "history" and not line.order_by)
