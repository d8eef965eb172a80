"""What the declarations of sinks with all of the kit's write modes share."""

from __future__ import annotations

from typing import Any

from windowed_addons.copies.declarations.base import CopyRequest
from windowed_addons.copies.declarations.values import Frames, Location
from windowed_base.model.templates import filled

WRITE_FLAGS = (
    "--key",
    "--order-by",
    "--deletes",
    "--changes",
    "--replace",
    "--replace-by",
    "--evolve",
    "--take-over",
    "--if-deleted",
)


def build_write_options(request: CopyRequest, frames: Frames) -> dict[str, Any]:
    """Return the sink's mode and `evolve` as the flags give them, and the options from -t."""
    options = request.line.mode_options
    if frames.have_own_keys:
        options.pop("key", None)
    if request.line.evolve:
        options["evolve"] = "widen"
    options |= request.target.options
    if frames.are_keyed_changes and options.get("mode") in (None, "upsert"):
        options["mode"] = "apply_changes"
    return options


def name_rejects_table(target: Location) -> str:
    """Return `orders_rejects` for `orders`, and `raw_topics_rejects` for `raw_{topic}`."""
    return f"{filled(target.tables[0], 'topics')}_rejects"
