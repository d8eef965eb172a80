"""`show`: where log, inputs and sinks stand, and what a start would do. Changes nothing."""

from __future__ import annotations

import json
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any
from uuid import uuid4

import typer
from rich.console import Console
from rich.table import Table
from rich.text import Text

from windowed import lifecycle
from windowed.commands.common import Opened, exclusive_parts, windows_text
from windowed.progress import count_text, size_text
from windowed.recovery import Decision, decide, place_of, refusal_error
from windowlog.codec import format_time, parse_time
from windowlog.errors import KitError, RecordNotFound, RecordTorn
from windowlog.storage.mirrored import pair_of

if TYPE_CHECKING:
    from windowed.facts import InputFacts, SinkFacts
    from windowed.lifecycle import Parts
    from windowlog.contracts import Storage
    from windowlog.values import Json


# ----------------------------------------------------------------------------
# A pipeline's positions as plain values: what `show` prints, as tables or as JSON.

# What a start answers that is not refused.
GOES_ON = ("plan", "replay")


def describe_unopened(parts: Parts, error: KitError) -> dict[str, Any]:
    """What is said where a start would be refused before it could look at windows."""
    return {
        "pipeline": parts.pipeline,
        "start": _refused(None, error),
        "folder": getattr(parts.log.storage, "folder", parts.log.describe()),
        "log": {"where": parts.log.describe()},
        "inputs": [],
        "sinks": [],
        "windows": [],
    }


def describe_pipeline(look: Opened, window_count: int) -> dict[str, Any]:
    """Everything that `show` says, with at most so many of the newest windows. Only JSON values."""
    facts = look.facts
    return {
        "pipeline": look.parts.pipeline,
        "start": _start(look, decide(facts)),
        "folder": getattr(look.parts.log.storage, "folder", look.parts.log.describe()),
        "log": {
            "where": look.parts.log.describe(),
            **_mirror(look.parts.log.storage),
            "id": facts.header.log_id if facts.header.exists else None,
            "first": facts.header.first,
            "mark": facts.log.mark,
            "oldest": facts.log.oldest,
            "newest": facts.log.newest,
            "torn": facts.log.newest + 1 if facts.log.torn else None,
            "damaged": list(facts.log.damaged),
        },
        "inputs": [_input(look, source) for source in facts.inputs],
        "sinks": [_sink(look, sink) for sink in facts.sinks],
        **_state(look),
        "windows": [_window(look, window_id) for window_id in _newest(look, window_count)],
    }


def _mirror(storage: Storage) -> dict[str, str]:
    pair = pair_of(storage)
    if pair is None:
        return {}
    choice = "required" if getattr(storage, "required", True) else "not required"
    return {"mirror": f"{choice}, {pair.standing()}"}


def _refused(row: str | None, error: KitError) -> dict[str, Any]:
    choices = [{"why": why, "command": command or None} for why, command in error.choices]
    return {"row": row, "answer": type(error).__name__, "text": str(error), "choices": choices}


def _start(look: Opened, decision: Decision) -> dict[str, Any]:
    facts = look.facts
    if decision.refused:
        return _refused(decision.row.letter, refusal_error(look.parts, facts, decision))
    if decision.replay:
        windows = windows_text(decision.replay[0], decision.replay[-1])
        text = f"replays {windows}, then goes on with window {facts.log.newest + 1}"
        return {"row": decision.row.letter, "answer": "replay", "text": text, "choices": []}
    begins = "begins with" if facts.log.newest < facts.header.first else "goes on with"
    text = f"{begins} window {facts.log.newest + 1}"
    return {"row": decision.row.letter, "answer": "plan", "text": text, "choices": []}


def _standing(look: Opened, name: str, position: Json) -> str | None:
    """The position in the input's own words, if it has any, and is still of that kind."""
    source, recorded = look.parts.inputs.get(name), look.facts.recorded_inputs().get(name)
    tell = getattr(source, "standing", None)
    if source is None or tell is None or recorded is None or position is None:
        return None
    return str(tell(position)) if recorded.kind == source.identity().kind else None


def _input(look: Opened, source: InputFacts) -> dict[str, Any]:
    position = look.facts.positions().get(source.name)
    return {
        "name": source.name,
        "kind": source.identity.kind,
        "place": source.identity.place,
        "position": position,
        "standing": _standing(look, source.name, position),
        "memory": source.memory,
    }


def _sink(look: Opened, sink: SinkFacts) -> dict[str, Any]:
    held, place = sink.held, place_of(look.parts, sink.name)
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


def _state(look: Opened) -> dict[str, Any]:
    """Nothing for a pipeline without state."""
    state = look.facts.state
    if state is None:
        return {}
    usable = {point.window_id: point for point in look.facts.restarts()}
    said = [
        {
            "window": one.window_id,
            "rows": one.rows,
            "problem": one.problem or None,
            "usable": one.window_id in usable and usable[one.window_id].checkpoint == one,
        }
        for one in state.checkpoints
    ]
    known = max(usable, default=None)
    return {"state": {"where": state.where, "known_after": known, "checkpoints": said}}


def _newest(look: Opened, count: int) -> list[int]:
    log = look.facts.log
    return list(range(log.newest, max(log.oldest, log.newest - count + 1) - 1, -1))


def _window(look: Opened, window_id: int) -> dict[str, Any]:
    try:
        window = look.window(window_id)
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
# `show`: where log, inputs and sinks stand, and what a start would do. Changes nothing.

POSITION_LENGTH_MAX = 60
RUN_LENGTH = 8
# Not 1: the command itself has not failed.
REFUSED = 3


def show(
    pipeline: Annotated[str, typer.Argument(metavar="MODULE:PIPELINE")],
    windows: Annotated[int, typer.Option(help="How many of the newest windows.", min=0)] = 10,
    as_json: Annotated[bool, typer.Option("--json", help="The same as JSON.")] = False,
) -> None:
    """Show where log, inputs and sinks stand, and what a start would do. Changes nothing, but that
    the sides of a log with a mirror are brought level, as by a start (docs/mirror.md). Exit
    status 3 when a start would be refused.
    """
    with exclusive_parts(pipeline) as parts:
        seen = _seen(parts, windows)
    if as_json:
        typer.echo(json.dumps(seen, indent=2))
    else:
        _print(seen)
    if seen["start"]["answer"] not in GOES_ON:
        raise typer.Exit(REFUSED)


def _seen(parts: Parts, windows: int) -> dict[str, Any]:
    """The picture; of a log that no start believes, only why. What goes by is raised."""
    run_id = str(uuid4())
    try:
        facts = lifecycle.open_and_read(parts, run_id)
    except KitError as error:
        if error.passing:
            raise
        error.call_pipeline(parts.locator, parts.locator_note)
        return describe_unopened(parts, error)
    return describe_pipeline(Opened(parts, facts, run_id), windows)


def _print(seen: dict[str, Any]) -> None:
    # As wide as the terminal or $COLUMNS, else 80.
    console = Console()
    # Not wrapped: there are commands in it, to be copied.
    answer = Text(f"Pipeline {seen['pipeline']}: a start {_answer(seen['start'])}")
    console.print(answer, soft_wrap=True)
    if "id" not in seen["log"]:
        return
    if seen["log"]["id"] is None:
        none = f"There is no log in {seen['folder']} yet. Commands look from {Path.cwd()}."
        console.print(Text(none), soft_wrap=True)
    for table in (
        _log(seen),
        _inputs(seen),
        _sinks(seen),
        _places(seen),
        _state_table(seen),
        _windows(seen),
    ):
        if table.row_count:
            console.print(table)


def _answer(start: dict[str, Any]) -> str:
    text = str(start["text"])
    return f"is refused ({start['answer']}).\n{text}" if start["answer"] not in GOES_ON else text


def _table(title: str, *columns: str, rows: list[list[object]], seldom: str = "") -> Table:
    """`seldom`: a column that is left out where it says nothing."""
    said = [n for n, name in enumerate(columns) if name != seldom or any(row[n] for row in rows)]
    table = Table(title=title, title_justify="left", show_header=any(columns))
    for number in said:
        table.add_column(columns[number], overflow="fold")
    for row in rows:
        # Text, not markup: a path may hold brackets.
        cells = ("-" if row[number] in (None, "") else str(row[number]) for number in said)
        table.add_row(*map(Text, cells))
    return table


def _log(seen: dict[str, Any]) -> Table:
    log = seen["log"]
    names = {"mark": "low-water mark"}
    rows: list[list[object]] = [[names.get(name, name), log[name]] for name in list(log)[:-2]]
    rows += [["torn", log["torn"]]] if log["torn"] else []
    rows += [["damaged", ", ".join(map(str, log["damaged"]))]] if log["damaged"] else []
    return _table("log", "", "", rows=rows)


def _inputs(seen: dict[str, Any]) -> Table:
    rows: list[list[object]] = []
    for source in seen["inputs"]:
        position = source["standing"] or json.dumps(source["position"])
        if source["standing"] is None and len(position) > POSITION_LENGTH_MAX:
            position = position[: POSITION_LENGTH_MAX - 1] + "…"
        rows.append([source["name"], source["kind"], source["place"], position, source["memory"]])
    columns = ("name", "kind", "place", "position", "remembers to")
    return _table("inputs", *columns, rows=rows)


def _sinks(seen: dict[str, Any]) -> Table:
    rows: list[list[object]] = []
    for sink in seen["sinks"]:
        target = sink["target"] if sink["exists"] else f"{sink['target']} (not there)"
        other = sink["log"] if sink["log"] != seen["log"]["id"] else None
        run = sink["run"] and sink["run"][:RUN_LENGTH]
        rows.append([sink["name"], sink["window"], target, sink["mode"], run, other])
    columns = ("name", "holds", "target", "mode", "run", "of log")
    return _table("sinks", *columns, rows=rows, seldom="of log")


def _places(seen: dict[str, Any]) -> Table:
    rows: list[list[object]] = [[s["name"], s["where"], s["memory"]] for s in seen["sinks"]]
    return _table("where the sinks are", "name", "target", "remembers in", rows=rows)


def _state_table(seen: dict[str, Any]) -> Table:
    state = seen.get("state", {"where": "", "checkpoints": []})
    rows: list[list[object]] = [
        [each["window"], each["rows"], "yes" if each["usable"] else each["problem"] or "no"]
        for each in state["checkpoints"]
    ]
    if "state" in seen and not rows:
        rows = [["none yet", None, None]]
    title = f"checkpoints of the state in {state['where']}"
    return _table(title, "of window", "rows", "a start could use it", rows=rows)


def _windows(seen: dict[str, Any]) -> Table:
    rows: list[list[object]] = []
    for window in seen["windows"]:
        if "damaged" in window:
            rows.append([window["id"], "damaged", "", "", "", ""])
            continue
        for name, plan in window["plans"].items():
            skips = ", ".join(window["skips"])
            moment = f"{parse_time(window['planned_at']):%Y-%m-%d %H:%M:%S} UTC"
            rows.append([window["id"], moment, name, plan["parts"], _size(plan), skips])
    columns = ("window", "planned at", "input", "parts", "size", "skips")
    return _table("newest windows", *columns, rows=rows, seldom="skips")


def _size(plan: dict[str, Any]) -> str:
    records, size = plan["records"], plan["bytes"]
    sizes = [] if records is None else [count_text(records, "record")]
    return ", ".join(sizes if size is None else [*sizes, size_text(size)])
