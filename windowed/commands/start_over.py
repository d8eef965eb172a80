"""`start-over`: delete what a pipeline has written, so that its next run is a first run."""

from __future__ import annotations

from typing import Annotated

import typer

from windowed.commands._common import (
    Apply,
    Locator,
    Proposal,
    carry_out,
    command_words,
    locate_with_module,
)

AllowEmpty = Annotated[
    bool, typer.Option("--allow-empty", help="Go on if no rows would come back.")
]


def start_over(pipeline: Locator, apply: Apply = False, allow_empty: AllowEmpty = False) -> None:
    """Delete the sinks' rows and the state, and read every input again.

    It works from any state, also after a dropped table or a lost log. A running job is fenced.
    """
    lines = locate_with_module(pipeline)[0].start_over(apply=apply, allow_empty=allow_empty)
    words = [*command_words("start-over", pipeline), *["--allow-empty"] * allow_empty]
    carry_out(Proposal(lines, lambda: None), words, apply=apply)
