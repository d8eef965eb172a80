"""Every error of the kit begins here: one class for each thing that a person can do something
about.

    KitError
    ├── BadArgument (ValueError)      WL1   a wrong argument, found on construction
    ├── RecordNotFound (LookupError)  WL2   storage: there is no such name
    ├── RecordExists (FileExistsError) WL3  storage: create and rename never overwrite
    ├── RecordTorn                    WL4   a record was read completely and fails its check
    ├── NewerFormat                   WL5   written by a newer version
    ├── LogUnusable                   WL6   a log that cannot be opened or believed
    ├── WrongPipeline                 WL7   a log of another pipeline
    ├── Fenced                        WL8   another driver has taken over
    ├── NotHeld                       WL9   a window was surely not held; it may be tried again
    ├── CommitUnknown                 WL10  a commit was sent and its outcome cannot be read
    ├── PreviousFailure               WL11  the object refuses work until it is reopened (I7)
    ├── SourceChanged                 WL12  what was planned is no longer what is there
    ├── StorageUnsuitable             WL13  a folder or file system that cannot keep the promises
    ├── PlanTooLarge                  WL14  a window that lists more than a log record may hold
    ├── StorageFailed (OSError)       WL15  the disk is full or fails: it may pass
    ├── MirrorMismatch                WL16  the two sides of a log do not belong together
    ├── MirrorNotAdopted              WL17  this folder is not the one that the mirror names
    └── MirrorUnnamed                 WL18  one side of a log with a mirror, opened alone

The class docstring is the message template. Errors pickle, and never contain a password.
"""

from __future__ import annotations

import inspect
import shlex
import sys
import warnings
from collections.abc import Sequence
from typing import ClassVar, TypeAlias

# What a command calls the pipeline where nobody knows yet what it is called.
PIPELINE = "MODULE:PIPELINE"

# (why one would choose it, command or "" for something done outside)
Choice: TypeAlias = tuple[str, str]

_DRY = "Each command only shows what it would do until --apply is added."


def pipeline_command(verb: str, *words: str) -> str:
    """A choice's command for the pipeline, quoted for a shell."""
    return f"python -m windowed {verb} {PIPELINE} {shlex.join(words)}"


class KitError(Exception):
    """The base of all errors of this kit. `choices` are what a person can do about it, each command
    on a line of its own; in it MODULE:PIPELINE stands for the pipeline."""

    code: ClassVar[str] = "WL0"
    # True for what goes by: `forever()` waits and tries again.
    passing: ClassVar[bool] = False

    def __init__(self, *, choices: Sequence[Choice] = (), **values: object) -> None:
        self.values = values
        self.choices = tuple(choices)
        self._called: tuple[str, str] | None = None
        # Docstrings are gone under `python -OO`: the values alone must then say enough.
        said = type(self).__doc__ or " ".join(f"{name}: {{{name}}}." for name in values)
        template = inspect.cleandoc(said)
        text = " ".join(template.format(**values).split())
        lines = [f"{text} [{self.code}]"]
        lines += [
            f"  * {why}" + (f":\n      {command}" if command else "") for why, command in choices
        ]
        if any(command for _, command in choices):
            lines.append(_DRY)
        super().__init__("\n".join(lines))

    def call_pipeline(self, locator: str, note: str) -> None:
        """Write `locator` for MODULE:PIPELINE, and `note` below the commands. Once: the first one
        who knows is right."""
        if self._called is None:
            self._called = locator, note
            text = str(self.args[0]).replace(PIPELINE, shlex.quote(locator))
            commands = any(command for _, command in self.choices)
            self.args = (f"{text}\n{note}" if note and commands else text,)

    def __reduce__(self) -> tuple[object, ...]:
        return _rebuild, (type(self), self.values, self.choices, self._called)


def _rebuild(
    kind: type[KitError],
    values: dict[str, object],
    choices: Sequence[Choice],
    called: tuple[str, str] | None,
) -> KitError:
    error = kind(choices=choices, **values)
    if called is not None:
        error.call_pipeline(*called)
    return error


class BadArgument(KitError, ValueError):
    """{argument}={value!r} cannot be used. {allowed}."""

    code = "WL1"


class RecordNotFound(KitError, LookupError):
    """There is no {name} in {where}."""

    code = "WL2"


class RecordExists(KitError, FileExistsError):
    """{name} already exists in {where}. It was not changed."""

    code = "WL3"


class RecordTorn(KitError):
    """Record {name} is damaged: expected {expected}, found {found}. It was left as it is."""

    code = "WL4"


class NewerFormat(KitError):
    """Record {name} has format {version}, but this version of windowed-connectors only reads
    formats up to {known}. Nothing was changed. Run the version that wrote it, or a newer one."""

    code = "WL5"


class LogUnusable(KitError):
    """The window log {where} cannot be used: {reason}. Nothing was changed. {remedy}"""

    code = "WL6"


class WrongPipeline(KitError):
    """The window log {where} belongs to pipeline {found!r}, not to {wanted!r}. Nothing was changed.
    Give each pipeline its own log= folder, or restore the pipeline's old name."""

    code = "WL7"


class Fenced(KitError):
    """Another driver runs pipeline {pipeline!r}: {evidence}. This driver has stopped and its
    unfinished work was rolled back; the other one continues. Run only one driver at a time."""

    code = "WL8"


class NotHeld(KitError):
    """Sink {sink} could not hold window {window_id}: {reason}. The window was rolled back and is
    still in the log. This run or the next one retries it; if the error repeats, fix its cause and
    run again."""

    code = "WL9"
    passing = True


class CommitUnknown(KitError):
    """Sink {sink} sent the commit of window {window_id}, but cannot find out whether it took
    effect: {reason}. Run again when the sink is reachable: its ledger shows the result, and nothing
    is written twice."""

    code = "WL10"
    passing = True


class PreviousFailure(KitError):
    """{what} failed before ({reason}) and refuses further work until it is reopened. Fix that
    failure, then start the run again."""

    code = "WL11"
    passing = True


class SourceChanged(KitError):
    """Input {input}: {part} is not what window {window_id} planned: expected {expected}, found
    {found}. The window was not written. {remedy}"""

    code = "WL12"


class StorageUnsuitable(KitError):
    """{where} cannot keep a durable record: {reason}. {remedy}"""

    code = "WL13"


class PlanTooLarge(KitError):
    """The plan of window {window_id} takes {size} bytes, but a record of the window log can have at
    most {limit}. Nothing was logged. Lower max_files_per_window or max_bytes_per_window."""

    code = "WL14"


class StorageFailed(KitError, OSError):
    """{where}: {reason}. Nothing was damaged or partly written. {remedy}"""

    code = "WL15"
    passing = True


class MirrorMismatch(KitError):
    """The window log {where} and the mirror {mirror} do not belong together: {reason}. Nothing was
    changed. {remedy}"""

    code = "WL16"


class MirrorNotAdopted(KitError):
    """The mirror {mirror} belongs to the folder {owner}, which may have logged windows while the
    mirror was unavailable; {now}. Nothing was changed."""

    code = "WL17"


class MirrorUnnamed(KitError):
    """{where} is one side of a mirrored window log ({sides}), but was opened without the other
    side, which would fall behind. Nothing was changed."""

    code = "WL18"


class MirrorAway(UserWarning):
    """The mirror of a log is away, and the run goes on without it."""


class MirrorBack(UserWarning):
    """The mirror of a log is back, and level."""


# ----------------------------------------------------------------------------
# Warnings for the code that runs a pipeline.

# A run goes through these, and `with` statements.
_OURS = ("windowlog", "windowed", "connectors", "jdbc_sink", "file_sink", "contextlib")


def warn(warning: Warning) -> None:
    """A warning at the line that runs the pipeline, none of ours. Each time: Python remembers what
    it has shown of a line, and would pass over equal words of the next outage, or run."""
    frame = sys._getframe(1)
    while frame.f_back is not None and frame.f_globals.get("__name__", "").split(".")[0] in _OURS:
        frame = frame.f_back
    code, module = frame.f_code, frame.f_globals.get("__name__")
    warnings.warn_explicit(warning, None, code.co_filename, frame.f_lineno, module, registry={})


# ----------------------------------------------------------------------------
# A word to whoever watches a run.

# Whoever watches wonders by then why nothing happens.
TOLD_S = 3.0


def tell(text: str) -> None:
    """A line on standard error, where a run's progress goes too; into a log as well as on a
    terminal: who reads a log in the morning wants to know what the time went into."""
    if sys.stderr is not None:
        sys.stderr.write(f"{text}\n")
        sys.stderr.flush()
