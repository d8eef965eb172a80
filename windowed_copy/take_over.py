"""The dry run of --take-over: finds out what --apply would delete, and changes nothing."""

from __future__ import annotations

from dataclasses import replace
from typing import Any
from uuid import uuid4

from windowed.checks.checking import collecting
from windowed.engine import lifecycle
from windowed.errors import WouldDelete
from windowed.model.components import close_quietly
from windowed.ownership import owners
from windowed.pipeline import Pipeline
from windowed_addons.copies.declarations import CommandLine
from windowed_addons.ownership.rulings import Ruling, refuse_losses, rows_text
from windowed_base.contracts.targets import Target
from windowed_base.model.findings import Findings
from windowed_base.model.policy import WITHOUT_TRANSFORM
from windowed_copy.job import build_job


def list_deletions(line: CommandLine, confirmed: Pipeline) -> list[str]:
    """Describe what the job of the line with --apply would delete.

    Raises:
        WouldDelete: That job would stop at a target that --take-over does not name.
    """
    steps = _describe_known_targets(confirmed)
    names = [name.rstrip("/") for name in line.take_over]
    unknown_names = [name for name in names if name not in steps]
    if unknown_names and any(sink.routes for sink in confirmed.parts.sinks.values()):
        steps = _describe_new_tables(line, names) | steps
        unknown_step = "delete any rows of table {} that the source lacks; they were not counted"
    else:
        unknown_step = "the copy has no stored target named {}"
    steps |= {name: unknown_step.format(name) for name in unknown_names if name not in steps}
    return [step for step in steps.values() if step] or ["no stored row is deleted"]


def _describe_known_targets(confirmed: Pipeline) -> dict[str, str]:
    """Return what each target loses, by its name. A template knows only tables that it wrote."""
    parts = replace(confirmed.parts, policy=WITHOUT_TRANSFORM)
    try:
        with collecting(Findings(parts.pipeline), parts.retry):
            facts = lifecycle.open_and_read(parts, str(uuid4()), observes=True)
            targets = owners.survey_sinks(parts)
            overwrites = owners.judge_overwrites(parts, facts, targets)
            refuse_losses([*overwrites, *owners.judge_new_mirrors(parts, targets)])
            rulings = {ruling.target.name: ruling for ruling in overwrites}
            return {one.name: _describe_loss(one, rulings.get(one.name)) for one in targets}
    finally:
        close_quietly(parts)


def _describe_loss(target: Target, overwrite: Ruling | None) -> str:
    """Say which rows a target may lose, or return "" if it loses none."""
    if target.mode.name == "append" or (count := target.count_rows()) == 0:
        return ""
    rows = f"{rows_text(count)} of {target.label}"
    if overwrite is not None:
        if not overwrite.whose or overwrite.rows == 0:
            return f"delete {rows}, whoever wrote them"
        some = "those" if overwrite.rows in (None, count) else rows_text(overwrite.rows)
        return f"delete {rows}, including {some} {overwrite.whose}"
    if count is not None:
        rows = f"up to {rows}"
    if target.mode.name == "overwrite":
        return f"delete {rows}: those in the groups that arrive, whoever wrote them"
    return f"change or delete {rows} to match the source, whoever wrote them"


def _describe_new_tables(line: CommandLine, names: list[str]) -> dict[str, str]:
    """Return what a template's new tables lose. A check without consent stops at those tables."""
    for finding in build_job(line).load_pipeline().check().errors:
        if isinstance(finding.cause, WouldDelete):
            values: Any = finding.cause.values
            if not set(values["names"]) <= set(names):
                raise finding.cause
            losses = zip(values["names"], values["all_findings"], strict=True)
            return {name: f"delete {lost_rows}" for name, lost_rows in losses}
    return {}
