"""Refuses flags that a connector lacks or that do not fit together, and offers a working line."""

from __future__ import annotations

from windowed_addons.copies.declarations import (
    Call,
    CommandLine,
    CopyRequest,
    Declaration,
    NamesTopics,
    ReadsManyTables,
    UsageError,
    WritesManyTables,
)
from windowed_addons.copies.declarations.abilities import FillsTemplate
from windowed_addons.copies.declarations.command_line import (
    FLAG_DEFAULTS,
    INPUT_ARGUMENT_FIELDS,
    flag_of,
)
from windowed_addons.copies.declarations.names import EACH_TOPIC, has_pattern, make_identifier
from windowed_base.messages.words import Fix
from windowed_base.model.table_names import is_pattern
from windowed_base.model.templates import is_template
from windowed_copy.corrections import apply_fix
from windowed_copy.job_file import check_call_options
from windowed_copy.request import reads_several_topics, writes_many_tables

_KEY_FIELDS = ("key", "order_by", "deletes")


def check_flags(request: CopyRequest) -> None:
    """Raise UsageError for the first flag that does not fit. Nothing is opened."""
    line = request.line
    if line.apply and not (line.start_over or line.take_over):
        reason = "--apply only confirms --start-over or --take-over."
        raise _build_flag_error(line, reason, "apply")
    _check_selecting_flags(request)
    _check_writing_flags(request)
    _check_overwrite_options(request)
    if line.replaces_rows:
        _check_replacing(request, line)
    if request.target.has_template:
        _check_template(request)
    if reads_several_topics(request):
        _check_several_topics(request)
    _check_source_table_is_named(request)
    _check_target_table_is_named(request)
    if request.source_takes_table and request.source.is_many:
        _check_several_tables(request)
    else:
        _check_single_target_table(request)
    _check_target_schema_pattern(line)
    request.source_connector.check_request(request)


# ----------------------------------------------------------------------------
# Flags that a connector has not declared


def check_input_flags(request: CopyRequest, input_call: Call) -> None:
    """Refuse an undeclared flag, such as --cursor, that would become an argument of the input."""
    for field in (*INPUT_ARGUMENT_FIELDS, "rename"):
        if _is_undeclared(request.line, field, request.source_connector):
            # If the input has no such argument either, that error lists those which it has.
            check_call_options(input_call)
            reason = _explain_refusal(request.source_connector, "source", flag_of(field))
            # The offer is not printed for a flag that protects something, such as --columns.
            raise _build_flag_error(request.line, f"{reason} Remove {flag_of(field)}.", field)


def _check_selecting_flags(request: CopyRequest) -> None:
    """Refuse flags that select tables or topics where there are none to select."""
    line = request.line
    source_flags = request.source_connector.flags
    if line.from_table and not request.source_takes_table:
        raise _build_flag_error(line, "--from-table needs a database as the source.", "from_table")
    source_has_names = request.source_takes_table or bool(request.source.tables)
    if line.exclude and not ("--exclude" in source_flags and source_has_names):
        reason = (
            "--exclude needs a database or topics as the source. Select files with a quoted glob"
            " instead."
        )
        raise _build_flag_error(line, reason, "exclude")
    table_names_source = request.source_takes_table and not line.from_table
    if line.table and not (table_names_source or request.target_takes_table):
        raise _build_flag_error(line, "--table needs a database.", "table")


def _check_writing_flags(request: CopyRequest) -> None:
    """Refuse undeclared flags that say how rows are written, other than those that replace."""
    line = request.line
    target_connector = request.target_connector
    if _is_undeclared(line, "changes", request.source_connector):
        reason = _explain_refusal(request.source_connector, "source", "--changes")
        raise _build_flag_error(line, reason, "changes")
    undeclared_fields = [
        field
        for field in (*_KEY_FIELDS, "changes", "evolve", "take_over", "if_deleted")
        if _is_undeclared(line, field, target_connector)
    ]
    if line.changes and "--key" in request.source_connector.flags and "key" in undeclared_fields:
        undeclared_fields.remove("key")  # The source needs it to find the changes.
    if undeclared_fields:
        reason = _explain_refusal(target_connector, "target", flag_of(undeclared_fields[0]))
        raise _build_flag_error(line, reason, *undeclared_fields)
    if line.deletes and not (request.both_declare("--deletes") and line.key and not line.changes):
        reason = "--deletes is for a topic with --key and without --changes."
        raise _build_flag_error(line, reason, "deletes")


def _is_undeclared(line: CommandLine, field: str, connector: Declaration) -> bool:
    """Tell whether the user has typed this field's flag although the connector lacks it."""
    return bool(getattr(line, field)) and flag_of(field) not in connector.flags


def _explain_refusal(connector: Declaration, side: str, flag: str) -> str:
    """Return the connector's own reason for lacking a flag, or else name the flags that it has."""
    if reason := connector.explain_refusal(flag):
        return reason
    reason = f"The {side} {connector.schemes[0]}:// does not support {flag}."
    if connector.flags:
        reason += f" It supports {', '.join(connector.flags)}."
    return reason


def _build_flag_error(line: CommandLine, reason: str, *fields: str) -> UsageError:
    """Return an error that offers the line without the flags of these fields."""
    defaults = {field: FLAG_DEFAULTS[field] for field in fields}
    return UsageError(reason, ("copy without it", line.with_flags(**defaults)))


# ----------------------------------------------------------------------------
# Replacing rows


def _check_overwrite_options(request: CopyRequest) -> None:
    """Refuse `-t mode=overwrite`, `-t by`, and --allow-empty in a copy that deletes nothing.

    Only --replace and --replace-by make the source give the whole data that an overwrite needs.
    """
    line = request.line
    options = request.target.options
    if str(options.get("mode")).lower() in ("replace", "overwrite") or options.get("by"):
        group_columns = options.get("by") or line.replace_by
        flag = "--replace-by" if group_columns else "--replace"
        replacing = apply_fix(line, Fix("", target={"mode": "overwrite", "by": group_columns}))
        if line.changes or flag not in request.source_connector.flags:
            _check_replacing(request, replacing)
        replaced_rows = "the groups that arrive" if group_columns else "all rows of the target"
        raise UsageError(
            f"A copy replaces rows with {flag}, not with -t.",
            (f"replace {replaced_rows} at each run", replacing.without("cursor")),
        )
    if line.allow_empty and not (line.replaces_rows or line.start_over):
        raise UsageError(
            "--allow-empty needs --replace, --replace-by or --start-over.",
            ("copy without it", line.without("allow_empty")),
        )


def _check_replacing(request: CopyRequest, line: CommandLine) -> None:
    """Refuse --replace or --replace-by in `line` if a connector or another flag rules it out."""
    flag = "--replace-by" if line.replace_by else "--replace"
    adding = line.without("replace", "replace_by", "allow_empty")
    if line.changes:
        raise UsageError(
            f"{flag} would delete earlier rows, because --changes gives only new ones.",
            ("keep the target equal to the source", adding),
        )
    if flag not in request.source_connector.flags:
        reason = _explain_refusal(request.source_connector, "source", flag)
        raise UsageError(reason, ("add the new rows", adding))
    if "cursor" in request.source.options:
        raise UsageError(
            f"{flag} would delete earlier rows, because --cursor gives only new ones.",
            ("read the whole source at each run", line.without("cursor", "lag_s", "start")),
            ("copy only the new rows", adding),
        )
    if flag not in request.target_connector.flags:
        reason = _explain_refusal(request.target_connector, "target", flag)
        raise UsageError(reason, ("add the rows", adding))
    if line.replace and line.replace_by:
        raise UsageError(
            "--replace and --replace-by contradict each other.",
            ("replace only the groups that arrive", line.with_flags(replace=False)),
            ("replace all rows", line.with_flags(replace_by=())),
        )
    if line.key or line.order_by or "mode" in request.target.options:
        raise UsageError(
            f"{flag} writes the rows as they come, and takes no key or other mode.",
            ("replace the rows", line.without("key", "order_by", "mode")),
            ("keep the rows that the source no longer has", adding),
        )
    if "scope" in request.source.options:
        raise UsageError(
            f"{flag} decides which files are read, so it takes no -s scope.",
            ("copy without it", line.without("scope")),
        )


# ----------------------------------------------------------------------------
# The names of tables


def _check_template(request: CopyRequest) -> None:
    """Refuse a template in --table unless the source names its frames and the target takes many."""
    line = request.line
    reads_topics = isinstance(request.source_connector, NamesTopics)
    reads_tables = isinstance(request.source_connector, ReadsManyTables)
    is_in_table_flag = any(map(is_template, line.table))
    if reads_tables and request.source.is_many and not is_in_table_flag:
        return  # The checks of several tables say more.
    replaces_tables = line.replaces_rows and "query" not in request.source.options
    if not (reads_topics or (reads_tables and (line.changes or replaces_tables))):
        raise UsageError(
            f"A template in {'--table' if is_in_table_flag else 'the path'} needs topics, or a"
            " database with --changes or --replace. Name the table in full."
        )
    if reads_tables and is_in_table_flag and not line.from_table:
        raise UsageError(
            "With a template in --table, --from-table names the source's tables.",
            ("copy all tables", line.with_flags(from_table=("*",))),
        )
    if not writes_many_tables(request):
        raise UsageError(
            "A table for each topic needs a database, a lake or a folder. Copy one at a time."
        )


def _check_several_topics(request: CopyRequest) -> None:
    """Require one table or a template for several topics, and a template with --changes."""
    target = request.target
    offers = []
    if isinstance(request.target_connector, WritesManyTables):
        with_template = request.line.with_flags(table=(EACH_TOPIC,))
        offers.append(("give each topic the table of its name", with_template))
    elif isinstance(request.target_connector, FillsTemplate):
        offers.append(("give each topic the table of its name", request.line.with_flags(table=())))
    if len(target.tables) > 1 or has_pattern(target.tables):
        reason = "With several topics, --table takes one table, or a template such as raw_{topic}."
        raise UsageError(reason, *offers)
    if request.line.changes and not target.has_template:
        reason = "With --changes, each topic needs a table of its own."
        raise UsageError(reason, *offers)


def _check_source_table_is_named(request: CopyRequest) -> None:
    line = request.line
    if not request.source_takes_table or request.source.tables or "query" in request.source.options:
        return
    offers = []
    reads_many = isinstance(request.source_connector, ReadsManyTables)
    writes_many = isinstance(request.target_connector, WritesManyTables | FillsTemplate)
    if reads_many and writes_many and not (line.cursor or line.key):
        needs_replace = not (line.changes or line.replace_by)
        offers.append(("copy all tables", line.with_flags(table=("*",), replace=needs_replace)))
    alternative = " or --query" if "--query" in request.source_connector.flags else ""
    raise UsageError(f"The source's table is not named: add --table NAME{alternative}.", *offers)


def _check_target_table_is_named(request: CopyRequest) -> None:
    if not request.target_takes_table or request.target.tables:
        return
    table = make_identifier(request.source_connector.suggest_table(request.source))
    if schema := request.target_connector.suggested_schema:
        table = f"{schema}.{table}"
    raise UsageError(
        "The target's table needs a name.",
        (f"call it {table}", request.line.with_flags(table=(table,))),
    )


def _check_several_tables(request: CopyRequest) -> None:
    """Refuse the connectors and flags that cannot copy a list or a pattern of tables."""
    line = request.line
    if not isinstance(request.source_connector, ReadsManyTables):
        raise UsageError("This source reads one table. Name it in full, and copy one at a time.")
    if not writes_many_tables(request):
        raise UsageError("Several tables need a database, a lake or a folder. Copy one at a time.")
    if "cursor" in request.source.options or (line.key and not line.changes):
        whole_tables = line.without("cursor", "key", "order_by", "lag_s")
        raise UsageError(
            "--cursor and --key are for one table.",
            ("copy the whole tables", whole_tables.with_flags(replace=not line.changes)),
        )
    if not line.from_table or not line.table:
        return
    are_matched = bool(line.exclude) or has_pattern(line.from_table)
    names_each_table = not are_matched and len(line.table) == len(line.from_table)
    if not (names_each_table or is_pattern(line.table[0]) or request.target.has_template):
        raise UsageError(
            "Several tables keep their names, so --table can only give their schema.",
            ("put them into that schema", line.with_flags(table=(f"{line.table[0]}.*",))),
            ("put them into the default schema", line.with_flags(table=())),
        )


def _check_single_target_table(request: CopyRequest) -> None:
    line = request.line
    tables = request.target.tables
    if len(tables) > 1 or (has_pattern(tables) and not line.from_table):
        offers = []
        if len(line.table) > 1:
            offers.append(("fill the first", line.with_flags(table=line.table[:1])))
        raise UsageError("This source fills one table, so --table takes one name.", *offers)


def _check_target_schema_pattern(line: CommandLine) -> None:
    if not line.from_table or not has_pattern(line.table):
        return
    schema, _, name = line.table[0].rpartition(".")
    if len(line.table) > 1 or name != "*" or is_pattern(schema):
        raise UsageError(
            "With --from-table, a pattern in --table must be SCHEMA.*.",
            ("give the tables their own names", line.with_flags(table=())),
        )
