"""Turns the source, the target and the flags of `copy` into calls of connectors."""

from __future__ import annotations

import os
import re
from dataclasses import replace
from typing import Any

from windowed_copy.endpoints import Endpoint, bare, is_pattern
from windowed_copy.job_file import Call
from windowed_copy.line import Line, Mistake, given, listed
from windowed_copy.topics import topic_input
from windowlog.errors import BadArgument
from windowlog.templates import filled

_GLOB = re.compile(r"[*?\[{]")
_DATA_FILE = re.compile(r"(?i)\.(csv|tsv|jsonl?|ndjson|parquet|orc|avro|txt|gz|bz2|zip|xlsx)\Z")
# A path that is neither a bucket nor a folder such as "..".
_HAS_NAME = re.compile(r"(?s)(?![^/]*://[^/]*\Z).*[^/.]")
# The arguments by which a sink reaches its place.
_ACCESS = ("user", "password", "catalog", "storage", "storage_options")


def mode_of(line: Line) -> dict[str, Any]:
    """Return the sink's argument `mode` with its options, as the flags give them."""
    if line.replaces:
        return given(mode="overwrite", by=listed(line.replace_by), allow_empty=line.allow_empty)
    columns, order_by = listed(line.key), line.order_by
    if line.changes:
        return given(mode="apply_changes", key=columns, order_by=order_by)
    if columns and not order_by and line.cursor not in columns:
        order_by = line.cursor
    return given(mode=columns and "upsert", key=columns, order_by=order_by)


# ----------------------------------------------------------------------------
# Sources


def input_for(line: Line, source: Endpoint, target: Endpoint) -> Call:
    """Return the input. That of a folder may still lack its format."""
    place, options = source.place, source.options
    if source.kind == "topic":
        return topic_input(line, source, target)
    if source.kind == "database" and line.changes:
        tables = given(tables=source.tables, exclude=list(line.exclude) if target.routes else None)
        return Call("connectors.ChangeInput", (place,), tables | options)
    if source.kind == "database" and (source.is_many or target.routes):
        return Call("connectors.TableInput", (place,), {"tables": source.tables, **options})
    if source.kind == "database":
        table = {} if "query" in options else {"table": source.tables[0]}
        return Call("connectors.TableInput", (place,), table | options)
    if source.kind != "folder":
        raise lake_as_source(f"The source is a table of {source.kind.title()}")
    folder, own = _split(place)
    if line.replace:
        own["scope"] = "all"
    elif line.replace_by:
        own |= {"scope": "changed", "by": listed(line.replace_by)}
    # In any other mode, a second reading would repeat rows or add them up again.
    elif (mode_of(line) | target.options).get("mode") == "upsert":
        own["on_change"] = "reread"
    return Call("connectors.FileInput", (folder,), own | options)


def with_format(line: Line, source: Call, name: str) -> Call:
    """Return the input of files with its format, and with what depends on that."""
    evolve = {"evolve": "widen"} if line.evolve and name not in ("lines", "text") else {}
    return replace(source, options={"format": name, **evolve, **source.options})


def lake_as_source(finding: str) -> Mistake:
    """Return the error for a lake table in the source."""
    return Mistake(
        f"{finding}. A lake table can only be the target, as its files also hold deleted rows."
        " Export its rows to plain files, or select other files with a quoted glob."
    )


def _split(path: str) -> tuple[str, dict[str, Any]]:
    """Split a file or a glob into its folder and a pattern, which leaves out other subfolders."""
    glob = None if os.path.exists(path) else _GLOB.search(path)
    if os.path.isdir(path) or not (glob or os.path.isfile(path) or _DATA_FILE.search(path)):
        return path, {}
    cut = path.rfind("/", 0, glob.start() if glob else None) + 1
    pattern = path[cut:] if glob else _GLOB.sub(r"[\g<0>]", path[cut:])
    return path[:cut] or ".", {"pattern": f"./{pattern}"}


# ----------------------------------------------------------------------------
# Targets


def sinks_for(line: Line, target: Endpoint, name: str, source: Call) -> dict[str, Call]:
    """Return the sinks of input `name`."""
    sinks = {"target": _sink(line, target, source)}
    if source.options.get("on_bad_record") == "set_aside":
        if target.kind == "database" and "tables" in source.options:
            # Its name must not change when a table is added.
            schema, dot, _ = target.tables[0].rpartition(".")
            target = replace(target, tables=[schema + dot + name])
        sinks[f"{name}_rejects"] = _rejects_sink(line, target, sinks["target"])
    return sinks


def protection_for(line: Line, source: Endpoint, target: Endpoint) -> Call:
    """Return what the copy may delete. The endpoints have the tables that patterns have found."""
    typed = line.from_table or line.table
    matched = []
    if source.kind == "database" and not target.routes and any(map(is_pattern, typed)):
        named = {bare(name) for name in typed}
        matched = [table for table in target.tables if bare(table) not in named]
    # Without --apply, a start-over changes nothing.
    take_over = line.take_over if line.apply or line.start_over else ()
    options = given(matched=matched, take_over=list(take_over), if_deleted=line.if_deleted)
    return Call("windowed.Protection", (), options)


def _rejects_sink(line: Line, target: Endpoint, beside: Call) -> Call:
    """Return a table or folder whose name is the target's with `_rejects`."""
    options = {name: value for name, value in beside.options.items() if name in _ACCESS}
    if target.kind == "database":  # Those of a lake are the table's, not the connection's.
        options |= given(properties=beside.options.get("properties"))
    options |= {"mode": "overwrite", "allow_empty": True} if line.replace else {}
    if target.kind in ("database", "iceberg"):
        table = f"{filled(target.tables[0], 'topics')}_rejects"
        return replace(beside, options={"table": table, **options})
    path = target.place.rstrip("/")
    if beside.options.get("single_file"):
        path = _DATA_FILE.sub("", path)
    if target.kind == "topic" or not _HAS_NAME.fullmatch(path):
        raise Mistake(
            "Rejected records need a table or folder beside the target. Correct those records, or"
            " add a sink for them to the job that --print writes.",
            ("stop at a bad record", line.without("on_bad_record")),
        )
    return Call(beside.function, (f"{path}_rejects",), options)


def _sink(line: Line, target: Endpoint, source: Call) -> Call:
    if target.kind == "topic":
        return _topic_sink(target, source)
    if target.kind == "folder":
        return _folder_sink(line, target)
    place = (target.place,)
    options = mode_of(line) | given(evolve=line.evolve and "widen") | target.options
    if "primary_key" in source.options and options.get("mode") in (None, "upsert"):
        options["mode"] = "apply_changes"
    has_many = target.kind == "database" and "tables" in source.options
    is_known = line.replaces or options.get("mode") in ("apply_changes", "history", "append")
    if has_many and not is_known:
        allowed = "With --changes, pass apply_changes, history or append"
        raise BadArgument(argument="mode", value=options.get("mode"), allowed=allowed)
    if has_many and not target.routes:
        names = sorted(options.keys() & {"key", "order_by", "by", "allow_empty"})
        mode = Call(
            f"jdbc_sink.{options.pop('mode')}", (), {one: options.pop(one) for one in names}
        )
        tables = dict.fromkeys(target.tables, mode)
        return Call("jdbc_sink.JdbcSink", place, {"tables": tables, **options})
    if target.kind == "database":
        return Call("jdbc_sink.JdbcSink", place, {"table": target.tables[0], **options})
    if target.kind == "delta":
        return Call("lake_sink.DeltaSink", place, options)
    table = {"catalog": target.place, "table": target.tables[0]}
    return Call("lake_sink.IcebergSink", (), table | options)


def _topic_sink(target: Endpoint, source: Call) -> Call:
    options: dict[str, Any] = {"metadata": ["key", "headers", "timestamp"]}
    if source.options.get("value") not in ("bytes", "utf8"):
        options = {
            "value": "avro" if "schema_registry" in target.options else "json",
            "metadata": [],
        }
    options = {"topic": target.tables[0], **options, **target.options}
    return Call("connectors.KafkaSink", (target.place,), options)


def _folder_sink(line: Line, target: Endpoint) -> Call:
    place = target.place
    if os.path.isdir(f"{place}/_delta_log"):
        offer = "write to that table", line.but(target=f"delta:{place}")
        raise Mistake(f"{place} is a Delta table, which takes no plain files.", offer)
    options = mode_of(line) if line.replaces else {}
    options |= given(evolve=line.evolve and "add_columns") | target.options
    if _DATA_FILE.search(place) and not os.path.isdir(place):
        options = {"single_file": True, **options}
    elif options.get("format") == "csv" and isinstance(options.get("options", {}), dict):
        options["options"] = {"header": True, **options.get("options", {})}
    return Call("file_sink.FileSink", (place,), options)
