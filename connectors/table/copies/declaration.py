"""Declares the tables of a SQL database as a source of `windowed copy`."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from connectors.table.finding import find_tables
from windowed_addons.copies.declarations import (
    Call,
    CopyRequest,
    Frames,
    LocalPath,
    Location,
    ReadsManyTables,
    UsageError,
)
from windowed_addons.copies.declarations.options import drop_empty, parse_seconds
from windowed_addons.copies.declarations.places import (
    DATABASE_SCHEMES,
    parse_database_file,
    split_url_words,
)


class DatabaseSource(ReadsManyTables):
    """Builds a TableInput, or a ChangeInput with --changes. It also gets other SQL dialects."""

    schemes = DATABASE_SCHEMES
    flags = (
        "--table",
        "--exclude",
        "--query",
        "--cursor",
        "--changes",
        "--columns",
        "--exclude-columns",
        "--rename",
        "--replace",
        "--replace-by",
    )

    def split_place(self, place: str) -> list[str]:
        """Return the host, port and database, or the names in the file's path."""
        return split_url_words(place)

    def find_local_path(self, place: str) -> LocalPath | None:
        """Return the file of DuckDB or SQLite."""
        return parse_database_file(place)

    def check_request(self, request: CopyRequest) -> None:
        """Refuse a copy that would append the whole table again at each run."""
        line = request.line
        reads_only_new_rows = line.changes or "cursor" in request.source.options
        merges_rows = bool(line.key) or "key" in request.target.options
        if reads_only_new_rows or merges_rows or line.replaces_rows:
            return
        offers = []
        if request.both_declare("--replace"):
            replacing = line.with_flags(replace=True)
            offers.append(("replace all rows of the target at each run", replacing))
        flags = "--changes for PostgreSQL's write-ahead log"
        if not request.source.is_many:
            flags = f"--cursor with a column that every insert and update raises, or {flags}"
        raise UsageError(
            f"The copy cannot tell which rows are new. For that, add {flags}.",
            *offers,
        )

    def find_tables(self, source: Location, excluded: Sequence[str]) -> list[str]:
        """Look the patterns up in the database's catalog."""
        password = source.options.get("password")
        return find_tables(source.place, source.tables, excluded, password=password)

    def build_input(self, request: CopyRequest) -> Call:
        """Return the input of a change log, several tables, one table or a query."""
        source = request.source
        options: dict[str, Any] = {}
        if request.line.changes:
            # Without a template, `source.tables` already lacks the excluded tables.
            excluded = list(request.line.exclude) if request.target.has_template else []
            options = drop_empty(tables=source.tables, exclude=excluded)
            return Call("connectors.ChangeInput", (source.place,), options | source.options)
        if source.frames:
            options["tables"] = dict(zip(source.frames, source.tables, strict=True))
        elif source.is_many or request.target.has_template:
            options["tables"] = source.tables
        elif "query" not in source.options:
            options["table"] = source.tables[0]
        interval_s = parse_seconds(request.line.every)
        if interval_s and "cursor" not in source.options:
            # The input's own pause between full loads must end before the next window is due.
            options["refresh_s"] = interval_s / 10
        return Call("connectors.TableInput", (source.place,), options | source.options)

    def describe_frames(self, input_call: Call) -> Frames:
        """With `tables`, both inputs give a frame for each table."""
        return Frames(are_per_table="tables" in input_call.options)
