"""`show`: print the positions of the log, inputs and sinks, and what the next run would do."""

from __future__ import annotations

import json
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any
from uuid import uuid4

import typer
from rich.console import Console
from rich.table import Table
from rich.text import Text

from windowed.commands._common import Locator, Opened, exclusive_parts, open_input, windows_text
from windowed.engine import lifecycle
from windowed.monitoring.json_lines import history_path, read_events
from windowed.monitoring.page import Status, render
from windowed.progress import count_text, size_text
from windowed.recovery.anew import way_after_refusal
from windowed.recovery.refusals import sink_location
from windowed.recovery.table import Decision, decide, refusal_error
from windowlog.access.urls import redacted
from windowlog.codec import format_time, parse_time
from windowlog.contracts import OwnsResources, has_ability
from windowlog.contracts.asking import inferred_schema
from windowlog.errors import BadArgument, KitError, RecordNotFound, RecordTorn
from windowlog.retry import RetryPolicy
from windowlog.storage.mirrored import pair_of

if TYPE_CHECKING:
    from windowed.components import Parts
    from windowed.recovery.facts import InputFacts, SinkFacts
    from windowlog.contracts import Storage
    from windowlog.values import Json


# ----------------------------------------------------------------------------
# The report as JSON values

# The values of start.answer when the pipeline can start.
CAN_START = ("plan", "replay")


def describe_unopened(parts: Parts, error: Exception) -> dict[str, Any]:
    """Build the report for a pipeline that cannot even be opened."""
    return {
        "pipeline": parts.pipeline,
        "start": _refused(None, error),
        "folder": parts.log.storage.folder or parts.log.describe(),
        "log": {"where": parts.log.describe()},
        "inputs": [],
        "sinks": [],
        "windows": [],
    }


def describe_pipeline(opened: Opened, window_count: int) -> dict[str, Any]:
    """Build the full report, with at most `window_count` of the newest windows."""
    facts = opened.facts
    return {
        "pipeline": opened.parts.pipeline,
        "start": _start(opened, decide(facts)),
        "folder": opened.parts.log.storage.folder or opened.parts.log.describe(),
        "log": {
            "where": opened.parts.log.describe(),
            **_mirror(opened.parts.log.storage),
            "id": facts.header.log_id if facts.header.exists else None,
            "first": facts.header.first,
            "mark": facts.log.mark,
            "oldest": facts.log.oldest,
            "newest": facts.log.newest,
            "torn": facts.log.newest + 1 if facts.log.torn else None,
            "damaged": list(facts.log.damaged),
        },
        "inputs": [_input(opened, source) for source in facts.inputs],
        "sinks": [_sink(opened, sink) for sink in facts.sinks],
        **_state(opened),
        **_redo(opened),
        "windows": [_window(opened, window_id) for window_id in _newest(opened, window_count)],
    }


def _redo(opened: Opened) -> dict[str, Any]:
    _, redo = opened.parts.log.redos.newest()
    if redo is None:
        return {}
    text = f"Warning: {lifecycle.unfinished_text(opened.parts, redo)}"
    return {"unfinished_redo": {"windows": redo.span, "text": text}}


def _mirror(storage: Storage) -> dict[str, str]:
    pair = pair_of(storage)
    if pair is None:
        return {}
    choice = "required" if pair.required else "not required"
    return {"mirror": f"{choice}, {pair.standing()}"}


def _refused(row: str | None, error: Exception) -> dict[str, Any]:
    offered = error.choices if isinstance(error, KitError) else ()
    choices = [{"why": why, "command": command or None} for why, command in offered]
    return {"row": row, "answer": type(error).__name__, "text": str(error), "choices": choices}


def _start(opened: Opened, decision: Decision) -> dict[str, Any]:
    facts = opened.facts
    if decision.refused and way_after_refusal(opened.parts, facts) is not None:
        text = "begins anew, since no committed row depends on the log"
        return {"row": decision.row.letter, "answer": "plan", "text": text, "choices": []}
    if decision.refused:
        return _refused(decision.row.letter, refusal_error(opened.parts, facts, decision))
    if decision.replay:
        windows = windows_text(decision.replay[0], decision.replay[-1])
        text = f"replays {windows}, then continues with window {facts.log.newest + 1}"
        if opened.is_decided(last := decision.replay[-1]):
            text += f"; window {last} is decided, so its recorded outputs are written"
        return {"row": decision.row.letter, "answer": "replay", "text": text, "choices": []}
    begins = "continues with" if facts.has_windows else "begins with"
    text = f"{begins} window {facts.log.newest + 1}"
    return {"row": decision.row.letter, "answer": "plan", "text": text, "choices": []}


def _standing(opened: Opened, name: str, position: Json) -> dict[str, Any]:
    """Let the input describe its position, unless another kind of input recorded it."""
    source, recorded = opened.parts.inputs[name], opened.facts.recorded_inputs().get(name)
    if position is None or recorded is None or recorded.kind != source.identity().kind:
        return {"standing": None}
    found: dict[str, Any] = {"standing": source.standing(position)}
    if not has_ability(source, OwnsResources):
        return found
    try:
        with RetryPolicy(request_timeout_s=SOURCE_WAIT_S).applied():
            if (size_bytes := source.held_back_bytes(position)) is not None:
                found["held_back_bytes"] = size_bytes
    except KitError as error:
        found["problem"] = str(error.values.get("reason", error))
    return found


def _input(opened: Opened, source: InputFacts) -> dict[str, Any]:
    position = opened.facts.positions().get(source.name)
    schema = inferred_schema(opened.parts.inputs[source.name], position)
    return {
        "name": source.name,
        "kind": source.identity.kind,
        "place": source.identity.place,
        "position": position,
        **_standing(opened, source.name, position),
        "memory": source.memory,
        **({"schema": schema} if schema else {}),
    }


def _sink(opened: Opened, sink: SinkFacts) -> dict[str, Any]:
    held, place = sink.held, sink_location(opened.parts, sink.name)
    return {
        "name": sink.name,
        "target": sink.identity.target,
        "where": place.target,
        "memory": place.memory,
        "mode": sink.identity.mode,
        "exists": sink.target.exists,
        "window": None if held is None else held.window_id,
        "log": None if held is None else held.log_id,
        "run": None if held is None else held.run_id,
        "held_target": None if held is None else held.identity.target,
        "held_mode": None if held is None else held.identity.mode,
    }


def _state(opened: Opened) -> dict[str, Any]:
    state = opened.facts.state
    if state is None:
        return {}
    usable = {point.window_id: point for point in opened.facts.restarts()}
    checkpoints = [
        {
            "window": one.window_id,
            "rows": one.rows,
            **({"changes": sum(rows for _, rows in one.changes)} if one.changes else {}),
            "problem": one.problem or None,
            "usable": one.window_id in usable and usable[one.window_id].checkpoint == one,
        }
        for one in state.checkpoints
    ]
    known = max(usable, default=None)
    return {"state": {"where": state.where, "known_after": known, "checkpoints": checkpoints}}


def _newest(opened: Opened, count: int) -> list[int]:
    log = opened.facts.log
    return list(range(log.newest, max(log.oldest, log.newest - count + 1) - 1, -1))


def _window(opened: Opened, window_id: int) -> dict[str, Any]:
    try:
        window = opened.window(window_id)
    except (RecordNotFound, RecordTorn) as error:
        return {"id": window_id, "damaged": str(error)}
    plans = {
        name: {"parts": len(plan.parts), "bytes": plan.bytes, "records": plan.records}
        for name, plan in window.plans.items()
    }
    skips = [f"{skip.input} {skip.part}" for skip in window.skips]
    moment = format_time(window.planned_at)
    return {"id": window_id, "planned_at": moment, "plans": plans, "skips": skips}


# ----------------------------------------------------------------------------
# The page

# An unreachable source should not hold up the page for as long as it may hold up a run.
SOURCE_WAIT_S = 10.0


def _report_with_page(
    parts: Parts, windows: int, page: Path, history: Path | None
) -> dict[str, Any]:
    """Write the page even if the check fails, so that no older page still claims good health."""
    try:
        report, opened = _report(parts, windows)
    except Exception as error:
        problem = _problem_text("the log and the sinks", error)
        status = Status(describe_unopened(parts, error), datetime.now(UTC), problems=[problem])
        _save(page, render(_with_history(status, parts, history), windows))
        raise
    status = Status(report, datetime.now(UTC))
    if opened is not None and report["start"]["answer"] in CAN_START:
        status = _with_lag(status, opened)
    else:
        status = replace(status, refusal=report["start"]["text"])
    if "unfinished_redo" in report:
        status = replace(status, problems=[*status.problems, report["unfinished_redo"]["text"]])
    _save(page, render(_with_history(status, parts, history), windows))
    return report


def _with_lag(status: Status, opened: Opened) -> Status:
    """Ask the sources, because the history of a stopped pipeline cannot know what came since."""
    lags, problems = {}, []
    for name in opened.parts.inputs:
        try:
            with RetryPolicy(request_timeout_s=SOURCE_WAIT_S).applied():
                source = open_input(opened, name)
                lag = source.lag_behind(opened.facts.positions().get(name), source.bounds())
        except Exception as error:  # noqa: BLE001 (the page reports it)
            problems.append(_problem_text(f"input {name}", error))
        else:
            if lag is not None:
                lags[name] = lag
    return replace(status, lag=lags, problems=problems)


def _with_history(status: Status, parts: Parts, history: Path | None) -> Status:
    path = history or history_path(parts)
    if path is None:
        note = (
            "Only a log in a local folder keeps a history. Run the pipeline with"
            " listeners=[JsonLinesListener(FILE)], and add --history FILE to this command."
        )
        return replace(status, history_note=note)
    try:
        events = list(read_events(path, parts.pipeline))
    except OSError as error:
        return replace(status, history_note=f"Cannot read {path}: {error.strerror}.")
    note = f"Charts appear once this pipeline has recorded a window in {path}."
    return replace(status, events=events, history_note=note)


def _problem_text(what: str, error: Exception) -> str:
    return f"Could not check {what}. {type(error).__name__}: {redacted(error)}"


def _save(page: Path, text: str) -> None:
    """Replace the file in one step, because a web server may be serving it."""
    # A path in the text may not be valid UTF-8.
    data = text.encode(errors="backslashreplace")
    try:
        if page.is_symlink() or (page.exists() and not page.is_file()):
            page.write_bytes(data)  # A link, pipe or device must stay what it is.
            return
        temporary = page.with_name(f".{uuid4().hex}.tmp")
        try:
            temporary.write_bytes(data)
            temporary.replace(page)
        finally:
            temporary.unlink(missing_ok=True)
    except OSError as error:
        allowed = f"Writing failed ({error.strerror}). Pass a file in an existing, writable folder"
        raise BadArgument(argument="--html", value=str(page), allowed=allowed) from error


# ----------------------------------------------------------------------------
# The command and its tables

POSITION_LENGTH_MAX = 60
RUN_LENGTH = 8
# Not 1: the command itself has not failed.
REFUSED = 3


def show(
    pipeline: Locator,
    windows: Annotated[int, typer.Option(help="Number of recent windows to list.", min=0)] = 10,
    as_json: Annotated[bool, typer.Option("--json", help="Print JSON instead of tables.")] = False,
    html: Annotated[
        Path | None, typer.Option(metavar="FILE", help="Write a status page instead of tables.")
    ] = None,
    history: Annotated[
        Path | None,
        typer.Option(metavar="FILE", help="A JsonLinesListener's file, for the page's charts."),
    ] = None,
) -> None:
    """Show positions and what the next run would do.

    Exits with status 3 if the pipeline would refuse to start. Changes nothing, except that a log
    and its mirror are synchronized, as at the start of a run.
    """
    if history is not None and html is None:
        raise typer.BadParameter("It applies only with --html FILE.", param_hint="--history")
    with exclusive_parts(pipeline) as parts:
        if html is None:
            report, _ = _report(parts, windows)
        else:
            report = _report_with_page(parts, windows, html, history)
    if as_json:
        typer.echo(json.dumps(report, indent=2))
    elif html is not None:
        typer.echo(f"Wrote {html}. The next run {_answer(report['start'])}", err=True)
    else:
        _print(report)
    if report["start"]["answer"] not in CAN_START:
        raise typer.Exit(REFUSED)


def _report(parts: Parts, windows: int) -> tuple[dict[str, Any], Opened | None]:
    """Build the report. Transient errors are raised; others are reported as a refused start."""
    run_id = str(uuid4())
    try:
        facts = lifecycle.open_and_read(parts, run_id, observes=True)
    except KitError as error:
        if error.passing:
            raise
        error.call_pipeline(parts.locator, parts.locator_note)
        return describe_unopened(parts, error), None
    opened = Opened(parts, facts, run_id)
    return describe_pipeline(opened, windows), opened


def _print(report: dict[str, Any]) -> None:
    # As wide as the terminal or $COLUMNS, else 80.
    console = Console()
    # Not wrapped, so that the commands in it can be copied.
    answer = Text(f"Pipeline {report['pipeline']}: the next run {_answer(report['start'])}")
    console.print(answer, soft_wrap=True)
    if "id" not in report["log"]:
        return
    if "unfinished_redo" in report:
        typer.echo(report["unfinished_redo"]["text"])
    for source in report["inputs"]:
        if "held_back_bytes" in source:
            size = size_text(source["held_back_bytes"])
            typer.echo(f"Input {source['name']} holds back {size} at its source.")
        elif "problem" in source:
            typer.echo(f"Input {source['name']} has a problem at its source: {source['problem']}.")
    if report["log"]["id"] is None:
        none = f"There is no log in {report['folder']} yet."
        if "://" not in report["folder"]:
            none += f" Relative paths start at {Path.cwd()}."
        console.print(Text(none), soft_wrap=True)
    for table in (
        _log(report),
        _inputs(report),
        _schemas(report),
        _sinks(report),
        _places(report),
        _state_table(report),
        _windows(report),
    ):
        if table.row_count:
            console.print(table)


def _answer(start: dict[str, Any]) -> str:
    text = str(start["text"])
    return f"is refused ({start['answer']}).\n{text}" if start["answer"] not in CAN_START else text


def _table(title: str, *columns: str, rows: list[list[object]], optional: str = "") -> Table:
    """Build a table. The column named by `optional` is left out if it is empty."""
    shown = [n for n, name in enumerate(columns) if name != optional or any(row[n] for row in rows)]
    table = Table(title=title, title_justify="left", show_header=any(columns))
    for number in shown:
        table.add_column(columns[number], overflow="fold")
    for row in rows:
        # Text, not markup: a path may hold brackets.
        cells = ("-" if row[number] in (None, "") else str(row[number]) for number in shown)
        table.add_row(*map(Text, cells))
    return table


def _log(report: dict[str, Any]) -> Table:
    log = report["log"]
    names = {"mark": "low-water mark"}
    rows: list[list[object]] = [[names.get(name, name), log[name]] for name in list(log)[:-2]]
    rows += [["torn", log["torn"]]] if log["torn"] else []
    rows += [["damaged", ", ".join(map(str, log["damaged"]))]] if log["damaged"] else []
    return _table("log", "", "", rows=rows)


def _inputs(report: dict[str, Any]) -> Table:
    rows: list[list[object]] = []
    for source in report["inputs"]:
        position = source["standing"] or json.dumps(source["position"])
        if source["standing"] is None and len(position) > POSITION_LENGTH_MAX:
            position = position[: POSITION_LENGTH_MAX - 1] + "…"
        rows.append([source["name"], source["kind"], source["place"], position, source["memory"]])
    columns = ("name", "kind", "location", "position", "memory at window")
    return _table("inputs", *columns, rows=rows)


def _schemas(report: dict[str, Any]) -> Table:
    rows = [[source["name"], source["schema"]] for source in report["inputs"] if "schema" in source]
    return _table("inferred schemas", "input", "columns", rows=rows)


def _sinks(report: dict[str, Any]) -> Table:
    rows: list[list[object]] = []
    for sink in report["sinks"]:
        target = sink["target"] if sink["exists"] else f"{sink['target']} (missing)"
        other = sink["log"] if sink["log"] != report["log"]["id"] else None
        run = sink["run"] and sink["run"][:RUN_LENGTH]
        rows.append([sink["name"], sink["window"], target, sink["mode"], run, other])
    columns = ("name", "window", "target", "mode", "run", "other log")
    return _table("sinks", *columns, rows=rows, optional="other log")


def _places(report: dict[str, Any]) -> Table:
    rows: list[list[object]] = [[s["name"], s["where"], s["memory"]] for s in report["sinks"]]
    return _table("sink locations", "name", "target", "ledger", rows=rows)


def _state_table(report: dict[str, Any]) -> Table:
    state = report.get("state", {"where": "", "checkpoints": []})
    rows: list[list[object]] = [
        [each["window"], _stored_rows(each), "yes" if each["usable"] else each["problem"] or "no"]
        for each in state["checkpoints"]
    ]
    if "state" in report and not rows:
        rows = [["none yet", None, None]]
    title = f"checkpoints of the state in {state['where']}"
    return _table(title, "window", "rows", "usable for recovery", rows=rows)


def _stored_rows(checkpoint: dict[str, Any]) -> object:
    rows, changes = checkpoint["rows"], checkpoint.get("changes")
    return f"{rows:,} and {count_text(changes, 'change')}" if changes else rows


def _windows(report: dict[str, Any]) -> Table:
    rows: list[list[object]] = []
    for window in report["windows"]:
        if "damaged" in window:
            rows.append([window["id"], "damaged", "", "", "", ""])
            continue
        for name, plan in window["plans"].items():
            skips = ", ".join(window["skips"])
            moment = f"{parse_time(window['planned_at']):%Y-%m-%d %H:%M:%S} UTC"
            rows.append([window["id"], moment, name, plan["parts"], _size(plan), skips])
    columns = ("window", "planned at", "input", "parts", "size", "skips")
    return _table("newest windows", *columns, rows=rows, optional="skips")


def _size(plan: dict[str, Any]) -> str:
    records, size = plan["records"], plan["bytes"]
    sizes = [] if records is None else [count_text(records, "record")]
    return ", ".join(sizes if size is None else [*sizes, size_text(size)])
