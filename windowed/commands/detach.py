"""`detach`: remove what an input has created at its source, such as a replication slot."""

from __future__ import annotations

from typing import Annotated

import typer

from windowed.commands._common import (
    Apply,
    Locator,
    Proposal,
    carry_out,
    check_input_exists,
    command_words,
    open_input,
    opened_pipeline,
)
from windowed.recovery.originals import refuse_copy
from windowed_base.contracts.asking import propose_removal


def detach(
    pipeline: Locator,
    name: Annotated[str, typer.Argument(metavar="INPUT", help="The input that is given up.")],
    apply: Apply = False,
) -> None:
    """Remove what an input keeps at its source, such as a replication slot.

    Do this before you delete a pipeline's log or remove the input, or the source's disk fills up.
    Stop the job first.
    """
    words = command_words("detach", pipeline, name)
    with opened_pipeline(pipeline) as opened:
        check_input_exists(opened, name, words)
        refuse_copy(opened.components, opened.facts)
        source = open_input(opened, name)
        lines, remove = propose_removal(source, opened.facts.positions().get(name))
        carry_out(Proposal(lines, remove), words, apply=apply)
