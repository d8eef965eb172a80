"""Puts the job of a command line together, with the names and spellings of its earlier runs.

Never change how the names are made: users' logs have them. The pipeline is named after the target.
With a moved source or a lost log, the target's ledger then refuses the run, where a new name would
copy every row again.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable
from contextlib import closing, suppress
from dataclasses import replace
from pathlib import Path
from uuid import uuid4

from windowed.recovery.anew import bound_inputs
from windowed_copy import calls, combinations
from windowed_copy.endpoints import Endpoint, bare, endpoints, identifier, is_itself, with_tables
from windowed_copy.job_file import Call, JobFile, saved_target
from windowed_copy.line import Line, Mistake
from windowed_copy.topics import reads_own_target
from windowlog.errors import KitError, tell
from windowlog.log import WindowLog
from windowlog.redaction import redacted
from windowlog.templates import filled

# FileInput ignores this name, so the working directory can be the source.
HOME = Path(".windowed")
_JOB = "job.py"
_FOLDER_NAME_BYTES = 200


def job_for(line: Line) -> tuple[JobFile, Path]:
    """Return the job and the path of its file."""
    start, end = endpoints(line)
    combinations.check(line, start, end)
    subject = end.tables
    if is_mirror := line.changes and start.kind == end.kind == "database":
        subject = start.words[-1:]  # Tables can be added later.
    elif end.routes and start.kind == "database":
        subject = [filled(subject[0], "each_table")]
    elif end.routes:
        subject = [filled(subject[0], "each_topic")]  # Topics can be added later.
    elif start.is_many and start.kind == "database":
        subject = [identifier(" ".join(["tables", *line.table, *line.from_table]))]
    start, end = with_tables(line, start, end)
    if is_itself(start, end) or reads_own_target(line, start, end):
        raise Mistake("The target is the source itself. Name another, or use --from-table.")
    title = identifier(bare(subject[0]) if subject else "rows")

    def home_of(target: Endpoint) -> Path:
        """Return the copy's folder for one spelling of its target."""
        folder = re.sub(
            r"[^\w.-]+", "_", "-".join(filter(None, [*target.words, *subject, line.name]))
        )
        return HOME / (folder.encode()[-_FOLDER_NAME_BYTES:].decode(errors="ignore") or title)

    end = _as_first_spelled(end, home_of)
    name, log = line.name or f"copy-{title}", line.log or str(home_of(end) / "log")
    input_name = (
        "changes" if is_mirror else "topics" if end.routes and start.kind == "topic" else title
    )
    source = calls.input_for(line, start, end)
    sinks = calls.sinks_for(line, end, input_name, source)
    if start.kind == "folder":
        earlier = ("", False) if line.start_over else _logged_format(log, name)
        source = calls.with_format(line, source, _format_of(line, source, input_name, *earlier))
    protection = calls.protection_for(line, start, end)
    return JobFile(name, {input_name: source}, sinks, log, protection), home_of(end) / _JOB


def _as_first_spelled(target: Endpoint, home_of: Callable[[Endpoint], Path]) -> Endpoint:
    """Return the target as it was spelled when its copy began, since that names its folder."""
    if target.path is None:
        return target
    saved = {job.parent: saved_target(job) for job in sorted(HOME.glob(f"*/{_JOB}"))}
    real = os.path.realpath(target.path)
    others = [replace(target, place=place) for place in saved.values() if place]
    paths = [*(each.path for each in others), os.path.abspath(target.path), os.path.relpath(real)]
    spellings = [target, *(target.at(path) for path in [*paths, real] if path)]
    # Only the scheme is left to differ, as in jdbc:sqlite:shop.db.
    spellings += [each for each in others if _engine_of(each) == _engine_of(target)]
    # The folders of shop.db and ../shop.db would have the same name.
    free = [
        each
        for each in spellings
        if target.is_at(each.place) and target.is_at(saved.get(home_of(each)) or each.place)
    ]
    for proof in ("log", _JOB):
        for each in free:
            if (home_of(each) / proof).exists():
                return each
    return free[0] if free else target


def _engine_of(target: Endpoint) -> tuple[str, str]:
    """Return what a database's URL says besides the file: its driver and its settings."""
    return target.place.removeprefix("jdbc:").partition(":")[0], target.place.partition("?")[2]


def _logged_format(place: str, name: str) -> tuple[str, bool]:
    """Return the format of earlier runs, and whether they committed. A run reports log errors."""
    with closing(WindowLog(place).for_pipeline(name)) as log, suppress(KitError):
        is_bound = bool(bound_inputs(log, name))
        log.open(name, str(uuid4()))
        for identity in log.read(log.scan().newest).inputs.values():
            return identity.kind.partition("files/")[2], is_bound
    return "", False


def _format_of(line: Line, source: Call, name: str, logged: str, is_bound: bool) -> str:
    """Return the format of the files, or that of earlier runs, as the folder may be empty."""
    from connectors.files.detection import formats_in, lake_table_in
    from connectors.files.settings import filesystem_at

    (folder,), options = source.arguments, source.options
    glob, known = options.get("pattern"), options.get("format", logged if is_bound else "")
    with closing(filesystem_at(folder, *map(options.get, ("storage", "storage_options")))) as place:
        if not is_bound and (lake := lake_table_in(place, glob, name)):
            raise calls.lake_as_source(
                f"The source has files of the {lake.kind} table {lake.location}"
            )
        # FileInput warns of this only in its first run, but a command is typed anew each time.
        if logged and glob and "on_committed" not in options and not formats_in(place, glob, name):
            tell(f"Warning: no file matches {glob!r}. If one should, correct the source.")
        found = {known: ""} if known else formats_in(place, glob, name)
    if len(found) == 1 and None not in found:
        return str(next(iter(found)))
    if not found and logged:
        return logged
    if not found:
        raise Mistake(f"No file was found at {redacted(line.source)}. Correct the source.")
    suffixes = ["".join(Path(path).suffixes[-1:]) for kind, path in found.items() if kind]
    offers = [
        (f"copy only the {suffix} files", line.but(source=f"{folder.rstrip('/')}/**/*{suffix}"))
        for suffix in sorted(suffixes)
    ]
    if glob or not offers:
        offers = [(f"read it as {kind.upper()}", line.but(format=kind)) for kind in ("csv", "json")]
    raise Mistake(
        f"The format cannot be told from {' and '.join(sorted(found.values()))}.", *offers
    )
