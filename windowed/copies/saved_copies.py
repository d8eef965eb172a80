"""The jobs that `copy` has saved in the working directory, and the names that commands take."""

from __future__ import annotations

import ast
from dataclasses import dataclass
from pathlib import Path

JOB_FILE = "job.py"
# FileInput ignores this name, so the working directory can be the source.
COPIES_FOLDER = Path(".windowed")


@dataclass(frozen=True)
class JobOutline:
    """What a job's file says of its only pipeline, without being run.

    Attributes:
        variable: The variable that holds the pipeline.
        pipeline: The pipeline's name.
        log: The place of the log, or None if the file computes it.
    """

    variable: str
    pipeline: str
    log: str | None


def list_saved_jobs() -> list[Path]:
    """Return the job's file of each copy that has run in this working directory."""
    return sorted(COPIES_FOLDER.glob(f"*/{JOB_FILE}"))


def is_locator(word: str) -> bool:
    """Tell whether a word names a job's file or module. Such a word is never a copy's name."""
    return ":" in word or word.endswith(".py")


def copy_name(job: Path) -> str:
    """Return the word by which commands find this saved job and no other."""
    name = job.parent.name
    return str(job) if is_locator(name) or name.startswith("-") else name


def find_copies(name: str) -> list[Path]:
    """Return the saved job whose folder has this name, or else those whose pipelines have it."""
    jobs = [] if is_locator(name) else list_saved_jobs()
    if in_folder := [job for job in jobs if job.parent.name == name]:
        return in_folder
    return [job for job in jobs if (outline := read_outline(job)) and outline.pipeline == name]


def read_outline(job: Path) -> JobOutline | None:
    """Return None unless the file has one `Pipeline(…)`, at its top level, with a literal name."""
    try:
        module = ast.parse(job.read_bytes())
    except (OSError, SyntaxError, ValueError):
        return None
    names = [node.id for node in ast.walk(module) if isinstance(node, ast.Name)]
    if names.count("Pipeline") != 1:
        return None
    for statement in module.body:
        match statement:
            case ast.Assign(
                [ast.Name(variable)],
                ast.Call(ast.Name("Pipeline"), [ast.Constant(str(pipeline))], keywords),
            ):
                return JobOutline(variable, pipeline, _literal_log(keywords))
    return None


def _literal_log(keywords: list[ast.keyword]) -> str | None:
    for keyword in keywords:
        match keyword:
            case ast.keyword("log", ast.Constant(str(place))):
                return place
    return None
