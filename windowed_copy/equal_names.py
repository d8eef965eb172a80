"""Gives each table a target of its own where tables of several schemas have equal names.

A table keeps the target that it has filled, whichever tables come and go. The target's ledger says
which that is, because a full load needs no log.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing
from dataclasses import replace
from uuid import uuid4

from windowed_addons.copies.declarations import CopyRequest, UsageError
from windowed_addons.copies.declarations.names import has_pattern
from windowed_addons.ownership.abilities import KnowsOwners
from windowed_base.contracts import SinkContext, has_ability
from windowed_base.messages.errors import tell
from windowed_base.model.table_names import schema_of, strip_default_schema, strip_schema
from windowed_base.model.templates import plain_name
from windowed_copy.job_file import JobFile, read_saved_tables


def separate_equal_names(
    request: CopyRequest, assemble: Callable[[CopyRequest], JobFile]
) -> CopyRequest:
    """Return a full load's request with a frame and a target for each of its resolved tables."""
    if not _reads_several_schemas(request):
        return request
    tables = request.source.tables
    # A template is filled with the frame's name.
    usual = (
        list(map(strip_schema, tables)) if request.target.has_template else request.target.tables
    )
    if len(usual) != len(set(tables)):
        return request
    names = dict(zip(tables, usual, strict=True))
    if any(strip_default_schema(table) != strip_default_schema(names[table]) for table in tables):
        candidates = {table: _list_candidates(table, name) for table, name in names.items()}
        every = {name: table for table in tables for name in candidates[table]}
        distinct = dict({name.lower(): (name, table) for name, table in every.items()}.values())
        origins = _read_origins(assemble(_with_names(request, distinct)), names)
        names = _choose_names(candidates, origins)
    if list(names.values()) == usual and len(set(map(strip_schema, tables))) == len(tables):
        return request
    return _with_names(request, {name: table for table, name in names.items()})


def _reads_several_schemas(request: CopyRequest) -> bool:
    line = request.line
    if line.changes or not (request.source_takes_table and request.source.is_many):
        return False
    schemas = set(map(schema_of, line.from_table or line.table))
    return len(schemas) > 1 or has_pattern(schemas)


def _list_candidates(table: str, usual_name: str) -> list[str]:
    """Return `raw.users`, `raw.auth_users` and `raw.auth_users_2`. Targets have these names."""
    schema, dot, _ = usual_name.rpartition(".")
    qualified = schema + dot + plain_name(table)
    return [usual_name, qualified, f"{qualified}_2"]


def _with_names(request: CopyRequest, tables_by_name: Mapping[str, str]) -> CopyRequest:
    """Call each frame as its target is called, which is how a copy pairs them."""
    names = list(tables_by_name)
    source = replace(request.source, tables=list(tables_by_name.values()), frames=names)
    target = (
        request.target if request.target.has_template else replace(request.target, tables=names)
    )
    return replace(request, source=source, target=target)


def _read_origins(job: JobFile, usual_names: Mapping[str, str]) -> dict[str, str]:
    """Return the source table that has filled each of a job's targets, all in lower case."""
    pipeline = job.load_pipeline()
    sink = pipeline.parts.sinks["target"]
    if not has_ability(sink, KnowsOwners):
        return {}
    with closing(sink):
        sink.open(SinkContext(pipeline.name, "target", "", str(uuid4()), observes=True))
        targets = sink.survey_targets()
    # Before 0.5.0, only the saved job knew the schemas.
    origins = {
        usual_names[table].lower(): table.lower()
        for table in read_saved_tables(job.path)
        if table in usual_names
    }
    for target in targets:
        for claim in [*(writer.claim for writer in target.other_writers()), target.claim]:
            source = claim.source if claim else None
            if source and source.table:
                origin = _as_listed(f"{source.schema}.{source.table}", list(usual_names))
                # A copy with other patterns is another job, whose tables this one continues.
                if claim is target.claim or origin in map(str.lower, usual_names):
                    origins[str(target.frame).lower()] = origin
    return origins


def _as_listed(origin: str, tables: Sequence[str]) -> str:
    """Return SCHEMA.TABLE as the copy spells it, which may be without the default schema."""
    listed = {table.lower() for table in tables}
    return next((name for name in (origin, strip_schema(origin)) if name in listed), origin)


def _choose_names(
    candidates: Mapping[str, Sequence[str]], origins: Mapping[str, str]
) -> dict[str, str]:
    """Of new tables with equal names, only that of the default schema gets the plain name."""
    chosen = {
        table: name
        for table, names in candidates.items()
        for name in reversed(names)
        if origins.get(name.lower()) == table.lower()
    }
    taken = set(origins)
    counts = Counter(names[0].lower() for names in candidates.values())
    for table, (usual, *others) in candidates.items():
        if table in chosen:
            continue
        may_be_plain = counts[usual.lower()] == 1 or not schema_of(strip_default_schema(table))
        allowed = [usual] if may_be_plain else []
        allowed += [name for name in others if name.lower() not in counts]
        name = next((name for name in allowed if name.lower() not in taken), None)
        if name is None:
            raise UsageError(f"The target has no free name for {table}. Copy it by itself.")
        if name != usual:
            tell(f"Table {table} is copied as {name}, because another table has its name too.")
        chosen[table] = name
        taken.add(name.lower())
    return {table: chosen[table] for table in candidates}
