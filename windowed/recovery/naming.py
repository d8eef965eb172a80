"""How messages name a pipeline's commands, sinks and inputs."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from windowed_base.clients.urls import redacted
from windowed_base.messages.suggestions import spell_command
from windowed_base.model.sink_place import SinkPlace

if TYPE_CHECKING:
    from windowed.model.components import Components
    from windowed.recovery.facts import Facts


def command_line(components: Components, verb: str, *arguments: str) -> str:
    """Return a command for this pipeline, quoted for a shell or as a Python call."""
    return spell_command(verb, redacted(components.locator), *arguments)


def continue_command(components: Components, facts: Facts, name: str, window_id: int) -> str:
    """Return the command that makes `window_id` the next window of sink `name`."""
    start = "now" if window_id == facts.log.newest + 1 else str(window_id)
    return command_line(components, "adopt", name, "--from", start)


def sink_location(components: Components, name: str) -> SinkPlace:
    """Return the readable location of a sink's target and ledger, with a default."""
    sink = components.sinks[name]
    return sink.place() or SinkPlace(sink.identity().target, f"the ledger of sink {name}")


def names_text(noun: str, names: Sequence[str]) -> str:
    """Return `sink a` or `sinks a, b`."""
    label = f"{noun}s" if len(names) > 1 else noun
    return f"{label} {', '.join(names)}"
