"""`run_command`: the commands, for a pipeline that only this process has."""

from __future__ import annotations

import shlex

from windowed.pipeline import Pipeline
from windowed_base.arguments import known_arguments
from windowed_base.messages.errors import BadArgument


@known_arguments
def run_command(pipeline: Pipeline, command: str) -> int:
    """Run one of the kit's commands on a Pipeline object, as in a notebook.

    It prints what the command line prints, and returns its exit status. A repair is a dry run until
    you add `--apply`. See docs/tasks/notebooks.md.

    Args:
        pipeline: The pipeline. Stop its run first.
        command: The command without the program and the pipeline, such as "reset lines --to end".

    Raises:
        BadArgument: The first argument is not a Pipeline, or the second is not a command for one.
        KitError: The command has failed or was refused.

    Example:
        >>> from windowed.testing import ListSink, RowsInput
        >>> words = RowsInput([[("to",)]], schema="word string")
        >>> pipeline = Pipeline("load", inputs={"w": words}, sinks={"out": ListSink()}, log="log")
        >>> status = run_command(pipeline, "adopt w --from end")  # doctest: +ELLIPSIS
        Dry run, nothing was changed...
    """
    # Jobs do not pay for importing the command line.
    from windowed.commands.app import run_on_object

    given: object = pipeline
    if not isinstance(given, Pipeline):
        raise BadArgument(argument="pipeline", value=given, allowed="Pass the Pipeline object")
    verb, *arguments = _split_command(command)
    return run_on_object(pipeline, verb, arguments)


def _split_command(command: object) -> list[str]:
    try:
        words = shlex.split(command) if isinstance(command, str) else []
    except ValueError:
        words = []
    if not words or words[0] == "copy":
        allowed = 'Pass a command for a pipeline, quoted as for a shell: "reset lines --to end"'
        raise BadArgument(argument="command", value=command, allowed=allowed)
    return words
