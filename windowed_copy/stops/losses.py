"""Finds out what an offered command would lose, so that the first offer is always a safe one."""

from __future__ import annotations

import os
from collections.abc import Iterator
from dataclasses import replace
from itertools import count, islice
from uuid import uuid4

from windowed.checking import collecting
from windowed.components import close_quietly
from windowed.engine import lifecycle, owners
from windowed_copy.endpoints import EACH_TABLE, bare, endpoints, identifier, is_folder
from windowed_copy.job import job_for
from windowed_copy.line import Line, Mistake, Offer
from windowlog.errors import KitError
from windowlog.findings import Findings
from windowlog.ownership.guard import Verdict
from windowlog.ownership.rulings import Ruling, judge_all_rows, request_for

# Each keeps data out of the target, or keeps stored data as it is.
_PROTECTING = ("exclude", "exclude_columns", "columns", "query", "insert_only")
_NAMES_TRIED = 20


def drops_protection(typed: Line, offered: Line) -> bool:
    """Tell whether an offer lacks a flag with which the user protects something."""
    return not _protections(typed) <= _protections(offered)


def _protections(line: Line) -> set[str]:
    found = {argument for argument in _PROTECTING if line.typed(argument)}
    options = {*line.source_option, *line.target_option, f"deletes={line.deletes}"}
    return found | (options & {"other_rows=keep", "deletes=ignore"})


def judge_line(line: Line) -> list[Ruling] | None:
    """Return what the guard says of a command's targets, or None if it cannot be asked."""
    try:
        job, path = job_for(line)
        parts = replace(job.load(path).parts, is_copy=True)
    except (KitError, Mistake):
        return []  # The command stops there too.
    try:
        with collecting(Findings(parts.pipeline), parts.retry):
            facts = lifecycle.open_and_read(parts, str(uuid4()), observes=True)
            targets = owners.survey_sinks(parts)
            others = [
                judge_all_rows(one, request_for(one))
                for one in targets
                if not one.mode.replaces_all
            ]
            return [*owners.judge_overwrites(parts, facts, targets), *others]
    except KitError:
        return None
    finally:
        close_quietly(parts)


def vet_overwrite(why: str, line: Line) -> tuple[Offer | None, Offer | None]:
    """Return a safe and a losing form of an offer to replace rows, as far as each exists."""
    rulings = judge_line(line)
    if rulings is None:
        return None, (f"{why}, which deletes any rows that the target has", line)
    if not (losses := [ruling for ruling in rulings if ruling.verdict is not Verdict.GO]):
        return (why, line), None
    more = f", and rows of {len(losses) - 1} more table(s)" if losses[1:] else ""
    lost = f"{'up to ' * bool(line.replace_by)}{losses[0].lost_rows}{more}"
    names = tuple(ruling.target.name for ruling in losses if ruling.verdict is Verdict.STOP)
    return offer_other_target(line), (f"{why}, which deletes {lost}", line.taking_over(names))


def as_other_job(line: Line, name: str) -> Line:
    """Return the line of a copy that has this name, and a log of its own."""
    name = f"{name}_2" if name == line.name else name
    # Only a database keeps several logs under one address.
    log = f"{line.log.rstrip('/')}-{name}" if line.log and is_folder(line.log) else line.log
    return line.but(name=name, log=log)


def offer_other_target(line: Line) -> Offer | None:
    """Offer the same copy into a target that has no rows, as a job of its own."""
    line = line.continuing().but(take_over=())
    for name, moved in islice(_other_targets(line), _NAMES_TRIED):
        if line.name or line.log:  # Otherwise the target names the job.
            moved = as_other_job(moved, identifier(f"{line.name} {name}"))
        rulings = judge_line(moved)
        if rulings is None:
            return None
        if all(ruling.verdict is Verdict.GO and ruling.target.claim is None for ruling in rulings):
            return f"keep the stored rows, and copy into {name}", moved
    return None


def _other_targets(line: Line) -> Iterator[tuple[str, Line]]:
    source, target = endpoints(line)
    from_table = tuple(source.tables) if source.kind == "database" and not line.query else ()
    if source.is_many:
        # A template stops by itself at a table that has rows.
        prefix = identifier(os.path.splitext("".join(source.words[-1:]))[0])
        schema, dot, _ = "".join(line.table[:1] if line.from_table else ()).rpartition(".")
        template = (
            f"{schema}{dot}{prefix}_{bare(target.tables[0]) if target.routes else EACH_TABLE}"
        )
        yield template, line.but(from_table=from_table, table=(template,))
        return
    for number in count(2):
        if target.kind in ("database", "iceberg"):
            table = f"{target.tables[0]}_{number}"
            yield table, line.but(from_table=from_table, table=(table,))
        else:
            above, slash, name = line.target.rstrip("/").rpartition("/")
            stem, dot, ending = name.partition(".")
            place = f"{above}{slash}{stem or 'rows'}_{number}{dot * bool(stem)}{ending.strip('.')}"
            yield place, line.but(target=place)
