"""Declares the tables of a SQL database as a target of `windowed copy`."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from windowed_addons.copies.declarations import (
    Call,
    CopyRequest,
    Frames,
    LocalPath,
    Location,
    WritesManyTables,
)
from windowed_addons.copies.declarations.options import drop_empty, select_access_options
from windowed_addons.copies.declarations.places import (
    DATABASE_SCHEMES,
    parse_database_file,
    split_url_words,
)
from windowed_addons.copies.declarations.table_targets import (
    WRITE_FLAGS,
    build_write_options,
    name_rejects_table,
)
from windowed_base.messages.errors import BadArgument
from windowed_base.model.table_names import strip_schema

_MODE_ARGUMENTS = ("allow_empty", "by", "key", "order_by")
_MIRROR_MODES = ("apply_changes", "history", "append")


class DatabaseTarget(WritesManyTables):
    """Builds a JdbcSink. It also gets the URLs of SQLAlchemy's other dialects."""

    schemes = DATABASE_SCHEMES
    flags = ("--table", *WRITE_FLAGS)
    takes_several_copies = True

    def split_place(self, place: str) -> list[str]:
        """Return the host, port and database, or the names in the file's path."""
        return split_url_words(place)

    def find_local_path(self, place: str) -> LocalPath | None:
        """Return the file of DuckDB or SQLite."""
        return parse_database_file(place)

    def keeps_schemas(self, target: Location) -> bool:
        """Tables keep their schemas in PostgreSQL and DuckDB."""
        return target.place.removeprefix("jdbc:").startswith(("postgres", "duckdb"))

    def adapt_table_name(self, target: Location, table: str) -> str:
        """Drop the table's schema for SQLite, which has only `main`."""
        is_sqlite = target.place.removeprefix("jdbc:").startswith("sqlite")
        if is_sqlite and not table.lower().startswith("main."):
            return strip_schema(table)
        return table

    def build_sink(self, request: CopyRequest, frames: Frames) -> Call:
        """Return the sink of one table, a template or a list of tables."""
        target = request.target
        options = build_write_options(request, frames)
        is_mirror = frames.are_per_table and not request.line.replaces_rows
        if is_mirror and options.get("mode") not in _MIRROR_MODES:
            allowed = "With --changes, pass apply_changes, history or append"
            raise BadArgument(argument="mode", value=options.get("mode"), allowed=allowed)
        if frames.are_per_table and not target.has_template:
            options = _move_mode_to_tables(options, target.tables)
        else:
            options = {"table": target.tables[0], **options}
        return Call("jdbc_sink.JdbcSink", (target.place,), options)

    def build_rejects_sink(self, target: Location, sink_call: Call) -> Call:
        """Return the sink of a table in the same database, with the same login."""
        options = {
            "table": name_rejects_table(target),
            **select_access_options(sink_call.options),
            **drop_empty(properties=sink_call.options.get("properties")),
        }
        return replace(sink_call, options=options)


def _move_mode_to_tables(options: dict[str, Any], tables: list[str]) -> dict[str, Any]:
    """Turn `mode="overwrite", by=…` into `tables={"orders": overwrite(by=…), …}`."""
    mode_options = {name: options[name] for name in _MODE_ARGUMENTS if name in options}
    mode_call = Call(f"jdbc_sink.{options['mode']}", options=mode_options)
    other_options = {
        name: value for name, value in options.items() if name not in ("mode", *_MODE_ARGUMENTS)
    }
    return {"tables": dict.fromkeys(tables, mode_call), **other_options}
