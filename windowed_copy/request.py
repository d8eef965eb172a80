"""Parses the source and the target of a command line, and finds the tables of both."""

from __future__ import annotations

import os
from dataclasses import replace

from windowed_addons.copies.declarations import (
    CommandLine,
    CopyRequest,
    Location,
    NamesTopics,
    ReadsManyTables,
    UsageError,
    WritesManyTables,
)
from windowed_addons.copies.declarations.abilities import FillsTemplate
from windowed_addons.copies.declarations.names import EACH_TABLE, EACH_TOPIC, has_pattern
from windowed_addons.copies.declarations.places import DATA_FILE_SUFFIX
from windowed_base.model.table_names import (
    is_pattern,
    schema_of,
    strip_default_schema,
    strip_schema,
)
from windowed_base.model.templates import is_template
from windowed_copy.paths import is_same_place
from windowed_copy.schemes import SOURCES, TARGETS, find_connector


def parse_request(line: CommandLine) -> CopyRequest:
    """Return the source and the target with their tables as they were typed. Nothing connects."""
    source_options = line.source_options
    source_connector, source_text = find_connector(line, SOURCES)
    source = source_connector.parse_location(source_text, source_options)
    target_options = line.target_options
    target_connector, target_text = find_connector(line, TARGETS)
    target = target_connector.parse_location(target_text, target_options)
    request = CopyRequest(
        line=line,
        source=source,
        target=target,
        source_connector=source_connector,
        target_connector=target_connector,
    )
    if request.source_takes_table:
        tables = list(line.from_table or line.table)
        is_many = (len(tables) > 1 or has_pattern(tables)) and "query" not in source.options
        request = replace(request, source=replace(source, tables=tables, is_many=is_many))
    if request.target_takes_table:
        request = _with_target_tables(request, list(line.table) or _default_target_tables(request))
    if isinstance(target_connector, FillsTemplate):
        return (
            _with_table_template(request)
            if request.target_takes_table
            else _with_path_template(request)
        )
    return request


def writes_many_tables(request: CopyRequest) -> bool:
    """Tell whether the target, as it is given, can take a table for each frame."""
    connector = request.target_connector
    has_template = isinstance(connector, FillsTemplate) and request.target.has_template
    return has_template or isinstance(connector, WritesManyTables)


def reads_several_topics(request: CopyRequest) -> bool:
    """Tell whether the source is a list or a pattern of topics."""
    return isinstance(request.source_connector, NamesTopics) and request.source.is_many


def is_mirror(request: CopyRequest) -> bool:
    """Tell whether the copy follows the changes of a set of tables, to which more can be added."""
    return (
        request.line.changes
        and isinstance(request.source_connector, ReadsManyTables)
        and writes_many_tables(request)
    )


def _default_target_tables(request: CopyRequest) -> list[str]:
    """Name the target's tables after the source's tables or topics, for a line without --table."""
    if not reads_several_topics(request):
        return [strip_schema(table) for table in request.source.tables]
    if isinstance(request.target_connector, WritesManyTables):
        return [EACH_TOPIC]
    return []


def _with_target_tables(request: CopyRequest, tables: list[str]) -> CopyRequest:
    return replace(request, target=replace(request.target, tables=tables))


# ----------------------------------------------------------------------------
# Templates for lakes and folders


def _reads_several_tables(request: CopyRequest) -> bool:
    return isinstance(request.source_connector, ReadsManyTables) and request.source.is_many


def _with_path_template(request: CopyRequest) -> CopyRequest:
    """Turn `lake/` into `lake/{table}` for several tables. Several topics may share one table."""
    place = request.target.place.rstrip("/")
    parent, _, name = place.rpartition("/")
    if not place or (is_template(place) and os.path.lexists(place)):
        return request
    if is_template(parent):
        raise UsageError("A template must be in the last part of the path, as in lake/{table}.")
    if not is_template(name):
        if _reads_several_tables(request):
            name = EACH_TABLE
        elif reads_several_topics(request) and request.line.changes:
            name = EACH_TOPIC
        else:
            return request
        if (suffix := DATA_FILE_SUFFIX.search(place)) and not os.path.isdir(place):
            files = f"{DATA_FILE_SUFFIX.sub('', request.line.target)}/{name}{suffix[0]}"
            offer = "write a file for each", request.line.with_flags(target=files)
            raise UsageError("One file cannot take several tables.", offer)
        place = f"{place}/{name}"
    return replace(request, target=replace(request.target, place=place, tables=[name]))


def _with_table_template(request: CopyRequest) -> CopyRequest:
    """Put several tables into the schema that --table names, or else into the default one."""
    line = request.line
    if request.target.has_template:
        return request
    if reads_several_topics(request) and not line.table:
        name = EACH_TOPIC
    elif _reads_several_tables(request):
        name = EACH_TABLE
    else:
        return request
    if line.from_table and line.table and not has_pattern(line.table):
        raise UsageError(
            "Several tables keep their names, so --table can only give their namespace.",
            ("put them into that namespace", line.with_flags(table=(f"{line.table[0]}.*",))),
        )
    schemas = set(map(schema_of, line.table))
    schema = schemas.pop() if len(schemas) == 1 and not has_pattern(schemas) else ""
    template = f"{schema or request.target_connector.suggested_schema}.{name}"
    return _with_target_tables(request, [template])


# ----------------------------------------------------------------------------
# Patterns of tables


def resolve_tables(request: CopyRequest) -> CopyRequest:
    """Ask the source which tables match the patterns, and give each a name in the target.

    A mirror keeps its patterns and gets a template, because its input finds the tables itself.
    """
    source = request.source
    connector = request.source_connector
    if not request.source_takes_table or "query" in source.options:
        return request
    if is_mirror(request) and _needs_template(request):
        return _with_target_tables(request, [_choose_mirror_template(request)])
    are_matched = bool(request.line.exclude) or has_pattern(source.tables)
    if are_matched and isinstance(connector, ReadsManyTables):
        tables = connector.find_tables(source, request.line.exclude)
        _check_names_differ(request.line, tables)
        request = replace(request, source=replace(source, tables=tables))
    if not request.target_takes_table or request.target.has_template:
        return request
    return _with_target_tables(request, _name_target_tables(request, are_matched=are_matched))


def _name_target_tables(request: CopyRequest, *, are_matched: bool) -> list[str]:
    """Return the target's name for each source table. `are_matched`: a pattern has found them."""
    line = request.line
    target = request.target
    if line.from_table:
        if not all(is_pattern(table) for table in line.table):
            return target.tables
        return [_schema_prefix(line) + strip_schema(table) for table in request.source.tables]
    if are_matched and _target_keeps_schemas(request):
        return [strip_default_schema(table) for table in request.source.tables]
    if are_matched:
        return [strip_schema(table) for table in request.source.tables]
    if isinstance(request.target_connector, WritesManyTables):
        return [request.target_connector.adapt_table_name(target, name) for name in target.tables]
    return target.tables


def _schema_prefix(line: CommandLine) -> str:
    """Return `raw.` for `--table 'raw.*'`, and an empty text for a line without --table."""
    return line.table[0].removesuffix("*") if line.table else ""


def _target_keeps_schemas(request: CopyRequest) -> bool:
    connector = request.target_connector
    return isinstance(connector, WritesManyTables) and connector.keeps_schemas(request.target)


def _needs_template(request: CopyRequest) -> bool:
    """Tell whether a mirror's tables may come and go, or are told apart only by their schemas."""
    tables = request.source.tables
    distinct_names = {strip_schema(table) for table in tables}
    return request.target.has_template or has_pattern(tables) or len(distinct_names) < len(tables)


def _choose_mirror_template(request: CopyRequest) -> str:
    """Return the template for a mirror's tables. It keeps their schema if they share one."""
    line = request.line
    if request.target.has_template:
        return request.target.tables[0]
    if line.from_table:
        if line.table and not is_pattern(line.table[0]):
            raise UsageError(
                "Tables of the same name cannot be given other names.",
                ("name them after their schemas", line.with_flags(table=())),
            )
        return _schema_prefix(line) + EACH_TABLE
    schemas = {schema_of(strip_default_schema(table)) for table in request.source.tables}
    if len(schemas) > 1 or has_pattern(schemas) or not _target_keeps_schemas(request):
        return EACH_TABLE
    [schema] = schemas
    return f"{schema}.{EACH_TABLE}" if schema else EACH_TABLE


def _check_names_differ(line: CommandLine, tables: list[str]) -> None:
    """Refuse tables whose names differ only in letter case, and offer to leave either out."""
    first_by_name: dict[bytes, str] = {}
    earlier_tables = []
    later_tables = []
    for table in tables:
        # Like `bytes.lower`, databases ignore the case of ASCII letters only.
        first_table = first_by_name.setdefault(table.encode().lower(), table)
        if first_table != table:
            earlier_tables.append(first_table)
            later_tables.append(table)
    if not later_tables:
        return
    offers = []
    for clashing_tables in (later_tables, earlier_tables):
        names = list(dict.fromkeys(clashing_tables))
        excluding = line.with_flags(exclude=(*line.exclude, *names))
        offers.append((f"leave out {', '.join(names)}", excluding))
    raise UsageError(
        f"One copy cannot take both {earlier_tables[0]} and {later_tables[0]}, as their names are"
        " too alike.",
        *offers,
    )


# ----------------------------------------------------------------------------
# A copy into its own source


def writes_own_source(request: CopyRequest) -> bool:
    """Tell whether the copy would write a table or topic that it reads."""
    connector = request.source_connector
    if isinstance(connector, NamesTopics) and connector.matches_target(request):
        return True
    if "query" in request.source.options or not _sides_share_table_name(request):
        return False
    return is_same_place(connector, request.source.place, request.target.place)


def _sides_share_table_name(request: CopyRequest) -> bool:
    read_tables = _effective_tables(request.source)
    written_tables = _effective_tables(request.target)
    if request.source_takes_table and request.target.has_template:
        # Where the schema is a pattern, only the tables of the default schema keep their names.
        read_tables = {
            strip_schema(table) if is_pattern(schema_of(table)) else table for table in read_tables
        }
        template = request.target.tables[0]
        written_tables = {
            strip_default_schema(template.replace(EACH_TABLE, strip_schema(table)))
            for table in read_tables
        }
    return bool(read_tables & written_tables)


def _effective_tables(location: Location) -> set[str]:
    """Return the tables that the connector gets. `-s table` and `-t table` override the flags."""
    table_option = location.options.get("table")
    tables = [table_option] if isinstance(table_option, str) else location.tables
    return {strip_default_schema(table) for table in tables}
