"""Refuses flags that would lose rows or do nothing together, and offers the line that works."""

from __future__ import annotations

import os

from windowed_copy.endpoints import EACH_TOPIC, Endpoint, identifier, is_pattern
from windowed_copy.line import Line, Mistake
from windowlog.words import Fix

_REPLACING = ("replace", "replace_by", "allow_empty")


def check(line: Line, source: Endpoint, target: Endpoint) -> None:
    """Raise Mistake for the first flag that does not fit. Nothing is opened."""
    _check_unused(line, source, target)
    _check_mode_options(line, source, target)
    if line.replaces:
        _check_replacing(line, source, target)
    _check_topics(line, source, target)
    _check_tables(line, source, target)
    if source.kind == "database" and not (line.changes or line.replaces):
        _check_cursor(line, source, target)


def _check_unused(line: Line, source: Endpoint, target: Endpoint) -> None:
    from_database = source.kind == "database"
    names_source = from_database and not line.from_table
    names_topics = source.kind == "topic" and bool(source.tables)
    is_table = target.kind not in ("folder", "topic")
    for flags, is_used, reason in (
        (
            ["apply"],
            line.start_over or bool(line.take_over),
            "only confirms --start-over or --take-over",
        ),
        (["from_table"], from_database, "needs a database as the source"),
        (
            ["exclude"],
            from_database or names_topics,
            "needs a database or topics as the source. Select files with a quoted glob instead",
        ),
        (
            ["exclude_columns"],
            from_database and line.changes,
            "needs --changes and PostgreSQL. Name the columns to copy with --columns instead",
        ),
        (["table"], names_source or target.kind in ("database", "iceberg"), "needs a database"),
        (["changes"], source.kind != "folder", "needs PostgreSQL or a topic of Debezium"),
        (
            ["key", "order_by", "deletes"],
            is_table,
            f"needs a table, and the target is a {target.kind}",
        ),
        (
            ["deletes"],
            source.kind == "topic" and bool(line.key) and not line.changes,
            "is for a topic with --key and without --changes",
        ),
    ):
        for flag in flags:
            if getattr(line, flag) and not is_used:
                offer = "copy without it", line.but(**{one: getattr(Line, one) for one in flags})
                raise Mistake(f"--{flag.replace('_', '-')} {reason}.", offer)


def _check_mode_options(line: Line, source: Endpoint, target: Endpoint) -> None:
    """Only the flags make the source give whole tables or files, which an overwrite needs."""
    mode, by = str(target.options.get("mode")).lower(), target.options.get("by")
    if mode in ("replace", "overwrite") or by:
        by = by or line.replace_by
        flag = "--replace-by" if by else "--replace"
        fixed = line.fixed(Fix("", target={"mode": "overwrite", "by": by}))
        if line.changes or source.kind == "topic":
            _check_replacing(fixed, source, target)
        what = "the groups that arrive" if by else "all rows of the target"
        offer = f"replace {what} at each run", fixed.without("cursor")
        raise Mistake(f"A copy replaces rows with {flag}, not with -t.", offer)
    if line.allow_empty and not (line.replaces or line.start_over):
        offer = "copy without it", line.without("allow_empty")
        raise Mistake("--allow-empty needs --replace, --replace-by or --start-over.", offer)


def _check_replacing(line: Line, source: Endpoint, target: Endpoint) -> None:
    flag = "--replace-by" if line.replace_by else "--replace"
    adding = line.without(*_REPLACING)
    loses = f"{flag} would delete earlier rows, because {{}} gives only new ones.".format
    if line.changes:
        raise Mistake(loses("--changes"), ("keep the target equal to the source", adding))
    if source.kind == "topic":
        raise Mistake(loses("a topic"), ("add the new rows", adding))
    if "cursor" in source.options:
        whole = "read the whole source at each run", line.without("cursor", "lag_s", "start")
        raise Mistake(loses("--cursor"), whole, ("copy only the new rows", adding))
    if target.kind == "topic":
        raise Mistake("The records of a topic cannot be replaced.", ("add the rows", adding))
    if line.replace and line.replace_by:
        raise Mistake(
            "--replace and --replace-by contradict each other.",
            ("replace only the groups that arrive", line.but(replace=False)),
            ("replace all rows", line.but(replace_by=())),
        )
    if line.key or line.order_by or "mode" in target.options:
        raise Mistake(
            f"{flag} writes the rows as they come, and takes no key or other mode.",
            ("replace the rows", line.without("key", "order_by", "mode")),
            ("keep the rows that the source no longer has", adding),
        )
    if "scope" in source.options:
        offer = "copy without it", line.without("scope")
        raise Mistake(f"{flag} decides which files are read, so it takes no -s scope.", offer)


def _check_topics(line: Line, source: Endpoint, target: Endpoint) -> None:
    replaces_tables = source.kind == "database" and line.replaces and "query" not in source.options
    if target.routes and not (source.kind == "topic" or line.changes or replaces_tables):
        raise Mistake(
            "A template in --table needs topics, or a database with --changes or --replace. Name"
            " the table in full."
        )
    if target.routes and source.kind == "database" and not line.from_table:
        offer = "copy all tables", line.but(from_table=("*",))
        raise Mistake("With a template in --table, --from-table names the source's tables.", offer)
    if target.routes and target.kind != "database":
        raise Mistake("A table for each topic needs a database as the target. Copy one at a time.")
    if source.kind != "topic" or not source.is_many:
        return
    is_database = target.kind == "database"
    offers = [("give each topic the table of its name", line.but(table=(EACH_TOPIC,)))]
    if len(target.tables) > 1 or any(map(is_pattern, target.tables)):
        reason = "With several topics, --table takes one table, or a template such as raw_{topic}."
        raise Mistake(reason, *offers * is_database)
    if line.changes and not target.routes:
        reason = "With --changes, each topic needs a table of its own in a database."
        raise Mistake(reason, *offers * is_database)


def _check_tables(line: Line, source: Endpoint, target: Endpoint) -> None:
    if source.kind == "database" and not source.tables and "query" not in source.options:
        every = line.but(table=("*",), replace=not (line.changes or line.replace_by))
        is_possible = target.kind == "database" and not (line.cursor or line.key)
        offers = [("copy all tables", every)] * is_possible
        raise Mistake("The source's table is not named: add --table NAME or --query.", *offers)
    if target.kind in ("database", "iceberg") and not target.tables:
        stem = os.path.splitext("".join(source.words[-1:]))[0]
        name = identifier("rows" if "*" in source.place or source.kind != "folder" else stem)
        name = f"default.{name}" if target.kind == "iceberg" else name
        offer = f"call it {name}", line.but(table=(name,))
        raise Mistake("The target's table needs a name.", offer)
    if source.is_many and source.kind == "database":
        _check_many(line, source, target)
    elif len(target.tables) > 1 or (not line.from_table and any(map(is_pattern, target.tables))):
        offers = [("fill the first", line.but(table=line.table[:1]))] * (len(line.table) > 1)
        raise Mistake("This source fills one table, so --table takes one name.", *offers)
    if line.from_table and any(map(is_pattern, line.table)):
        schema, _, name = line.table[0].rpartition(".")
        if len(line.table) > 1 or name != "*" or is_pattern(schema):
            offer = "give the tables their own names", line.but(table=())
            raise Mistake("With --from-table, a pattern in --table must be SCHEMA.*.", offer)


def _check_many(line: Line, source: Endpoint, target: Endpoint) -> None:
    if target.kind != "database":
        raise Mistake("Several tables need a database as the target. Copy one at a time.")
    if "cursor" in source.options or (line.key and not line.changes):
        whole = line.without("cursor", "key", "order_by", "lag_s").but(replace=not line.changes)
        raise Mistake("--cursor and --key are for one table.", ("copy the whole tables", whole))
    is_found = line.exclude or any(map(is_pattern, line.from_table))
    is_paired = not is_found and len(line.table) == len(line.from_table)
    is_named = any(map(is_pattern, line.table[:1])) or target.routes
    if line.from_table and line.table and not (is_paired or is_named):
        raise Mistake(
            "Several tables keep their names, so --table can only give their schema.",
            ("put them into that schema", line.but(table=(f"{line.table[0]}.*",))),
            ("put them into the default schema", line.but(table=())),
        )


def _check_cursor(line: Line, source: Endpoint, target: Endpoint) -> None:
    if "cursor" in source.options or line.key or "key" in target.options:
        return
    reason = (
        "The copy cannot tell which rows are new. For that, add --cursor with a column that every"
        " insert and update raises, or --changes for PostgreSQL's change log."
    )
    whole = "replace all rows of the target at each run", line.but(replace=True)
    raise Mistake(reason, *[whole] * (target.kind != "topic"))
