"""What commands share: finding a pipeline, opening it as it stands, and proposing a change."""

from __future__ import annotations

import ast
import importlib.util
import shlex
import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from types import ModuleType
from typing import TYPE_CHECKING, Any
from uuid import uuid4

import typer

from windowed import lifecycle
from windowed.errors import ChoiceRefused, NotLocated
from windowed.facts import ReadOnlyMemory
from windowed.lifecycle import close_quietly
from windowed.pipeline import LOCATED, Pipeline, folder_note
from windowed.progress import count_text
from windowed.recovery import TABLE
from windowed.validation import only_looked_at
from windowlog.access.urls import redacted
from windowlog.contracts import InputContext
from windowlog.errors import Fenced, KitError
from windowlog.values import Plan
from windowlog.window import Draft
from windowlog.wiring import Adoption

if TYPE_CHECKING:
    from windowed.facts import Facts
    from windowed.lifecycle import Parts
    from windowlog.contracts import Input
    from windowlog.values import Json, Seek
    from windowlog.window import Window
    from windowlog.wiring import InputIdentity


# ----------------------------------------------------------------------------
# What a command would do: a short list for a person, and the deed. A dry run until --apply.


@dataclass(frozen=True)
class Proposal:
    """`lines` say what `apply` does. Without `apply` it is done already: there is nothing to do.
    `before` is what to think of first: said while nothing is changed yet. `slow`: what is done is
    said before it is, as it may take its time, or wait."""

    lines: Sequence[str]
    apply: Callable[[], None] | None
    before: Sequence[str] = ()
    slow: bool = False


def carry_out(proposal: Proposal, words: Sequence[str], *, apply: bool) -> None:
    """Do it and say so, or say what would be done and the command that does it."""
    if proposal.apply is None:
        _say("There is nothing to do:", proposal.lines)
    elif apply and proposal.slow:
        _say("This is being done:", proposal.lines)
        sys.stdout.flush()
        proposal.apply()
        typer.echo("Done.")
    elif apply:
        proposal.apply()
        _say("Done:", proposal.lines)
    else:
        _say("This would be done (nothing is changed yet):", [*proposal.lines, *proposal.before])
        typer.echo(f"To do it:\n  {shlex.join(['python', '-m', 'windowed', *words, '--apply'])}")


def _say(title: str, lines: Sequence[str]) -> None:
    typer.echo(title)
    for line in lines:
        typer.echo(f"  * {line}")


def impossible(words: Sequence[str], reason: str, remedy: str = "") -> ChoiceRefused:
    """The error for a choice that would lose or double records, or that makes no sense."""
    return ChoiceRefused(command=shlex.join(words), reason=reason, remedy=remedy, looked="")


def words_of(verb: str, locator: str, *names: str, **options: object) -> list[str]:
    """A command's words: options without a value are left out, a list's are repeated."""
    words = [verb, locator, *names]
    for name, value in options.items():
        flag = f"--{name.strip('_').replace('_', '-')}"
        if value is True:
            words.append(flag)
        elif isinstance(value, list | tuple):
            words += [word for item in value for word in (flag, str(item))]
        elif value:
            words += [flag, str(value)]
    return words


def windows_text(first: int, last: int) -> str:
    """`window 7` or `windows 7 to 9`."""
    return f"window {first}" if first == last else f"windows {first} to {last}"


# ----------------------------------------------------------------------------
# From MODULE:NAME, FILE.py:NAME or MODULE:NAME(arguments) to the pipeline. Nothing on the command
# line is evaluated: arguments are literals.


def locate(locator: str) -> Pipeline:
    """The pipeline that `locator` names. NotLocated says why there is none; what the kit itself
    says about a wrong argument passes through.

    The current folder can be imported from, and so can the folder of FILE.py, as if it was run."""
    place, colon, words = locator.partition(":")
    if not colon or not place or not words:
        raise _problem(locator, "a module and a name with a colon between them are wanted")
    name, positional, named = _parse(locator, words)
    with only_looked_at():
        module = _load(locator, place)
        if not hasattr(module, name):
            raise _problem(locator, f"{place} has no {name}")
        value = getattr(module, name)
        if positional is not None:
            value = _call(locator, name, value, positional, named)
    if not isinstance(value, Pipeline):
        if callable(value) and positional is None:
            call = shlex.quote(f"{place}:{name}()")
            reason = f"{name} is a function, and is not called: write {call}"
            raise _problem(locator, f"{reason}, with literal arguments if it needs any")
        raise _problem(locator, f"{name} is of type {type(value).__name__}")
    return value


def _parse(locator: str, words: str) -> tuple[str, list[Any] | None, dict[str, Any]]:
    """Name, positional arguments (None: it is not called), keyword arguments."""
    try:
        tree = ast.parse(words, mode="eval").body
        if isinstance(tree, ast.Name):
            return tree.id, None, {}
        if isinstance(tree, ast.Call) and isinstance(tree.func, ast.Name):
            named = {str(k.arg): ast.literal_eval(k.value) for k in tree.keywords if k.arg}
            if len(named) == len(tree.keywords):
                return tree.func.id, [ast.literal_eval(a) for a in tree.args], named
    except (SyntaxError, ValueError, TypeError, MemoryError, RecursionError):
        pass  # said below, in the words of a command line
    raise _problem(locator, f"{words!r} is neither a name nor a call with literal arguments")


def _load(locator: str, place: str) -> ModuleType:
    folder = str(Path.cwd())
    if folder not in sys.path:
        sys.path.insert(0, folder)
    try:
        return _from_file(place) if place.endswith(".py") else importlib.import_module(place)
    except KitError:
        raise
    except (Exception, SystemExit) as error:  # a module may do anything while it is imported
        reason = f"{place} cannot be imported ({type(error).__name__}: {error})"
        if isinstance(error, SystemExit):
            reason += '; what only a run is to do belongs under `if __name__ == "__main__":`'
        raise _problem(locator, reason) from error


def _from_file(place: str) -> ModuleType:
    path = Path(place).resolve()
    # A name of its own: a file called json.py must not become the module json.
    name = f"{LOCATED}{path.stem}"
    spec = importlib.util.spec_from_file_location(name, path)
    if spec is None or spec.loader is None or not path.is_file():
        raise FileNotFoundError(f"there is no file {path}")
    sys.path.append(str(path.parent))
    module = importlib.util.module_from_spec(spec)
    # Dataclasses and pickles look their module up by name.
    sys.modules[name] = module
    spec.loader.exec_module(module)
    return module


def _call(
    locator: str, name: str, value: Any, positional: list[Any], named: dict[str, Any]
) -> object:
    if not callable(value):
        raise _problem(locator, f"{name} is of type {type(value).__name__} and cannot be called")
    try:
        return value(*positional, **named)
    except KitError:
        raise
    except Exception as error:  # a factory may raise anything
        raise _problem(locator, f"{name} raised {type(error).__name__}: {error}") from error


def _problem(locator: str, reason: str) -> NotLocated:
    return NotLocated(locator=redacted(locator), reason=redacted(reason))


# ----------------------------------------------------------------------------
# A pipeline with its log and sinks open, as it stands: what every command looks at first.

# While one of these stands, the log cannot be believed, and no window of it can be named.
LOG_ROWS = frozenset("ABC")


@dataclass(frozen=True)
class Opened:
    """An open pipeline, and the facts of a start."""

    parts: Parts
    facts: Facts
    run_id: str

    def standing(self) -> dict[str, tuple[str, ...]]:
        """Each row that refuses -> whom it concerns; a start tells only the first one."""
        rows = ((row, row.question(self.facts)) for row in TABLE if row.refusal is not None)
        return {row.letter: concerned for row, concerned in rows if concerned}

    def window(self, window_id: int) -> Window:
        """A kept window, with the skips beside it."""
        return self.parts.log.read(window_id)


@contextmanager
def exclusive_parts(locator: str) -> Iterator[Parts]:
    """The parts of the pipeline, called by `locator` in what is printed; closed at the end."""
    parts = replace(locate(locator).parts, locator=locator, locator_note=folder_note())
    with parts.exclusively():
        try:
            yield parts
        except ChoiceRefused as error:
            # Run in another folder, a command may have found another world.
            known = {name: error.values[name] for name in ("command", "reason", "remedy")}
            raise ChoiceRefused(choices=(), looked=_looked(parts), **known) from None
        finally:
            close_quietly(parts)


def _looked(parts: Parts) -> str:
    sinks = [repr(s) for s in parts.sinks.values() if type(s).__repr__ is not object.__repr__]
    return f"Looked at were {', '.join([f'the log {parts.log.describe()}', *sinks])}."


@contextmanager
def opened_pipeline(locator: str) -> Iterator[Opened]:
    """Open log and sinks and gather the facts. Creates nothing; closes all at the end."""
    with exclusive_parts(locator) as parts:
        run_id = str(uuid4())
        yield Opened(parts, lifecycle.open_and_read(parts, run_id), run_id)


def open_input(look: Opened, name: str) -> Input:
    """Input `name`, open for a look: it saves nothing. Closed with the pipeline."""
    source = look.parts.inputs[name]
    memory = ReadOnlyMemory(look.parts.log.memory(name))
    plans_after = partial(look.parts.log.plans_after, name)
    source.open(InputContext(NO_SESSION, name, memory, plans_after))
    return source


class _NoSession:
    def __getattr__(self, name: str) -> Any:
        raise AttributeError(f"a command has no Spark session, so no {name}")


# Inputs need a session to read rows, and a command reads none.
NO_SESSION: Any = _NoSession()


# ----------------------------------------------------------------------------
# An input that goes on somewhere else: an empty window that says so, and the reason beside it.
#
# The window is created exclusively. It is therefore the moment of the decision, and a driver that
# still runs is fenced: it cannot log a window that does not know of it.

# Rows that may stand while an input is moved: those that moving it answers, and one about sinks
# only. All others come first.
MAY_STAND = frozenset("XYD")


def seek_position(look: Opened, name: str, to: str) -> Seek:
    """Where `to` leads for input `name`, from where it stands. BadArgument if nowhere."""
    source = open_input(look, name)
    return source.seek(to, look.facts.positions().get(name))


def cost_text(name: str, seek: Seek) -> list[str]:
    """What a seek costs, in words."""
    lines = []
    for count, what in ((seek.again, "read again"), (seek.passed_over, "passed over, never read")):
        if count is None:
            lines.append(f"input {name}: it cannot be known how many records are {what}")
        elif count:
            verb = "is" if count == 1 else "are"
            lines.append(f"input {name}: {count_text(count, 'record')} {verb} {what}")
    return lines or [f"input {name}: no record is read again or passed over"]


def record_move(
    look: Opened, name: str, identity: InputIdentity | None, end: Json, reason: str | None
) -> None:
    """Log the empty window in which input `name` becomes `identity` (None: is gone) at `end`.

    With a `reason` the decision is noted beside it: the input's memory need not reach further back.
    Fenced when another driver has logged a window meanwhile; nothing that counts was changed
    then."""
    facts = look.facts
    inputs = facts.recorded_inputs()
    positions = facts.positions()
    if facts.log.newest < facts.header.first:
        # The first window of all: it names every input, and what comes before it is a run's.
        lifecycle.create_ledgers(look.parts, facts, look.run_id)
        inputs = {known: source.identity() for known, source in look.parts.inputs.items()}
    if identity is None:
        inputs.pop(name, None)
    else:
        inputs[name] = identity
        positions[name] = end
    _forget_beyond(look, {name, *inputs})
    window = look.parts.log.append(
        Draft(
            window_id=facts.log.newest + 1,
            planned_at=datetime.now(UTC),
            plans={known: Plan((), positions.get(known)) for known in inputs},
            inputs=inputs,
            sinks={sink.name: sink.identity for sink in facts.sinks},
            run_id=look.run_id,
        )
    )
    if reason is not None:
        look.parts.log.notes.adopt(Adoption(window.id, name, identity, end, reason))


def _forget_beyond(look: Opened, names: Iterable[str]) -> None:
    """Let go of what inputs remember past the log's newest window: the log was restored from an
    older backup, and inputs/ was not. Fenced.

    All inputs, and before that window's number is given anew: what is remembered of the other
    window would count as this one's. A driver that dies in between leaves the log as it was, with
    memories that are its own."""
    log, newest = look.parts.log, look.facts.log.newest
    beyond = {name: log.memory(name).beyond(newest) for name in sorted(names)}
    # A memory comes after its window: one that was seen, and whose window is not here after that,
    # is of no driver that is alive.
    if any(beyond.values()) and log.scan().newest != newest:
        evidence = f"it has logged a window after {newest}"
        raise Fenced(pipeline=look.parts.pipeline, evidence=evidence)
    for name, versions in beyond.items():
        log.memory(name).forget(versions)
