"""The topics in the address of `copy`, and the input that reads them."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Any

from windowed_copy.endpoints import Endpoint, bare, identifier, is_pattern
from windowed_copy.job_file import Call
from windowed_copy.line import Line, Mistake, listed
from windowlog.errors import BadArgument, tell
from windowlog.rows.changes import RESERVED

_DECODED = ("json", "avro")
_OF_AN_UPSERT = {"delete", "insert_only"}
# A key is written once in each window, so a backlog in larger windows costs the target less.
_KEYED_WINDOW_BYTES = 2**30


def topic_input(line: Line, source: Endpoint, target: Endpoint) -> Call:
    """Return the input of one topic, a list or a pattern."""
    options = dict(source.options)
    own: dict[str, Any] = {"value": _value_of(line, options, target)}
    if own["value"] == "text":
        own = {"key": "utf8", "value": "utf8"}
    if own["value"] in _DECODED:
        own["flatten"] = True
        own |= {"evolve": "add_columns"} if line.evolve else {}
        options |= {"flatten": "all"} if line.flatten else {}
    if line.deletes:
        _check_mode_for_deletes(line, target)
    if options.get("primary_key") == "None":  # An option that may be a secret is always text.
        del options["primary_key"]
    elif line.deletes or (own["value"] in _DECODED and _keeps_latest(line, own | options, target)):
        own |= {"primary_key": listed(line.key), "max_bytes_per_window": _KEYED_WINDOW_BYTES}
    if target.routes and own["value"] != "debezium":
        own["by_topic"] = True
    if pattern := pattern_of(source, line.exclude):
        return Call("connectors.KafkaInput", (source.place,), {"pattern": pattern} | own | options)
    topics: Any = source.tables if source.is_many else source.tables[0]
    if own["value"] == "debezium":
        topics = {t if target.routes else identifier(bare(t)): t for t in source.tables}
    return Call("connectors.KafkaInput", (source.place, topics), own | options)


def _value_of(line: Line, options: dict[str, Any], target: Endpoint) -> Any:
    """Take the format out of the options, or else return the one that the line implies."""
    implied = {
        "debezium": line.changes,
        "avro": "schema_registry" in options,
        "bytes": target.kind == "topic" and "schema" not in options,
        "json": True,
    }
    named = options.pop("value", options.pop("format", None))
    return next(filter(implied.get, implied)) if line.changes or not named else named


def _check_mode_for_deletes(line: Line, target: Endpoint) -> None:
    """Another mode would store a delete as a row. An upsert with deletes is `apply_changes`."""
    names = sorted(target.options.keys() & _OF_AN_UPSERT)
    if target.options.get("mode", "upsert") not in ("upsert", "apply_changes", "history"):
        names.append("mode")
    if names:
        raise Mistake(
            f"--deletes keeps the latest record of each key, and takes no such -t {names[0]}.",
            ("keep the latest record of each key", line.without(*names)),
            ("stop at a tombstone instead", line.without("deletes")),
        )


def with_plain_rows(line: Line, error: BadArgument) -> Line:
    """Return the line for Avro whose field has a name that changes use. Raise any other error.

    Earlier versions wrote such a topic with --key, and only the registry knows its fields.
    """
    options = line.source_options
    may_be_rows = any(fix.source.get("primary_key", ()) is None for fix in error.fixes)
    if not may_be_rows or "schema_registry" not in options or "primary_key" in options:
        raise error
    tell(
        f"Warning: a field of the topic has one of the names {', '.join(RESERVED)}, so its records"
        " are written as plain rows, and a tombstone or a repeated key can stop the copy. Give that"
        " field another name with --rename, or pass -t mode=upsert to keep it."
    )
    return line.but(source_option=(*line.source_option, "primary_key=None"))


def _keeps_latest(line: Line, options: dict[str, Any], target: Endpoint) -> bool:
    """Tell whether --key makes the records changes. Options of an upsert keep them rows."""
    modes = ("apply_changes",) if line.order_by else ("apply_changes", "history")
    is_upsert = target.options.keys() & _OF_AN_UPSERT or not options["flatten"]
    # Changes cannot have these columns, but the copies of earlier versions may.
    if is_upsert or set(RESERVED) & set(re.findall(r"\w+", str(options.get("schema")))):
        return False
    return bool(line.key) and target.options.get("mode", modes[0]) in modes


def pattern_of(source: Endpoint, excluded: Sequence[str] = ()) -> str | None:
    """Return the regular expression of the topics, or None for a list. Logs store its text."""
    if not (excluded or any(map(is_pattern, source.tables))):
        given = source.options.get("pattern")
        return None if source.tables else str(given)
    wanted = _expression(source.tables)
    return f"(?!(?:{_expression(listed(excluded))})$)(?:{wanted})" if excluded else wanted


def _expression(globs: Sequence[str]) -> str:
    # Kafka and its tools begin their own topics with an underscore, as in _schemas.
    return "|".join(
        "(?!_)" * is_pattern(glob[:1]) + re.escape(glob).replace(r"\*", ".*").replace(r"\?", ".")
        for glob in sorted(globs)
    )


def may_share_topics(source: Endpoint, other: str) -> bool:
    """Tell whether the source may have a topic of the input whose logged place is `other`."""
    own, theirs = pattern_of(source), other.partition("topics like ")[2]
    if own and theirs:
        shorter, longer = sorted(map(_beginning, (own, theirs)), key=len)
        return longer.startswith(shorter)
    names = source.tables if theirs else re.findall(r"[\w.-]+", other)
    try:
        pattern = re.compile(own or theirs or _expression(source.tables))
    except re.error:
        return True
    return any(map(pattern.fullmatch, names))


def _beginning(pattern: str) -> str:
    """Return a text with which every match of this regular expression begins."""
    found = re.match(r"(?:(?:[\w-]|\\[.-])(?![*?{]))+", pattern)
    return found[0].replace("\\", "") if found and "|" not in pattern else ""


def reads_own_target(line: Line, source: Endpoint, target: Endpoint) -> bool:
    """Tell whether the source's pattern matches the topic that the copy writes."""
    if not (source.kind == target.kind == "topic" and source.is_at(target.place)):
        return False
    try:
        return bool(re.fullmatch(pattern_of(source, line.exclude) or "", target.tables[0]))
    except re.error:
        return False  # The input refuses it.
