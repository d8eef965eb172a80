"""What `copy` says when it stops: the reason, and the user's own command with the correction."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from windowed.errors import CannotStartOver, InputChanged, LogMismatch, Refused, TargetChanged
from windowed_copy.endpoints import Endpoint, endpoint, identifier, is_folder
from windowed_copy.job_file import JobFile
from windowed_copy.keys import likely_key
from windowed_copy.line import Line, Mistake, Offer
from windowed_copy.shell import Shell
from windowed_copy.topics import may_share_topics
from windowlog.errors import BadArgument, KitError, UnknownArgument, WrongPipeline
from windowlog.redaction import redacted
from windowlog.words import Fix, Words

LINES_MAX = 5
_COMMANDS_MAX = 3
# A file that was read has been cut short, edited or replaced.
_FILE_CHANGED = ("FI3", "FI4", "FI8")
# What the log or the sink has stored is damaged, or cannot be read again.
_PAST_LOST = ("FI7", "FS7", "WL4", "WL12", "WL23")
_REPAIRS = ("skip", "reset", "reread")
_ARGUMENT = re.compile(r"(?<![\w$./'\"-])(?<!-[st] )([a-z_]+)=")
_CLASS = re.compile(r"\b[A-Z][a-z]+(Input|Sink|Storage|Policy)\b")


class Flags(Words):
    """The terms of the command line."""

    has_flags = True
    pipeline = "copy"
    in_transform = "in a transform (see --print)"
    key = "--key"
    order_by = "--order-by"
    schema = "--schema"
    log = "--log"
    upsert = "--key COLUMN"
    ignore_conflicts = "-t on_conflict=ignore"
    start = "run the copy"
    confirm_mode = "run again"
    without_ledger = "begin again with --start-over"
    without_recording = without_ledger

    def __init__(self, line: Line) -> None:
        self._line = line

    def argument(self, name: str) -> str:
        """Return the flag that has set an argument, unless several may have."""
        flags = {"source_option": f"-s {name}", "target_option": f"-t {name}"}
        match self._line.typed(name):
            case [field]:
                return flags.get(field, f"--{name.replace('_', '-')}")
        return name

    def passing(self, fix: Fix) -> str:
        """Spell the arguments of a fix as flags."""
        return " ".join(Shell("", {}).flags(Line().fixed(fix), []))


@dataclass(frozen=True)
class _Way:
    """A command, what it is for, and the variables that it needs."""

    why: str
    command: str
    unset: Sequence[str]

    @property
    def heading(self) -> str:
        """The words in front of the command."""
        needs = f" (first set {' and '.join(self.unset)}, as no password is shown)"
        return f"{self.why}{needs if self.unset else ''}:"


@dataclass
class Advisor:
    """Words the stops of one command.

    Attributes:
        line: The command, without the steps that it has already taken.
        saved: The job and its file, once other commands can use it.
    """

    line: Line
    shell: Shell
    saved: tuple[JobFile, Path] | None = None

    def offer(self, why: str, line: Line) -> str:
        """Return a command under its heading."""
        way = _Way(f"To {why}", *self.shell.command(line))
        return f"{way.heading}\n  {way.command}"

    def stop(self, error: Exception) -> str:
        """Return the whole message for an error."""
        offers = {line: why for why, line in reversed(list(self._offers(error)))}
        offers.pop(self.line, None)
        ways = [_Way(f"To {offers[line]}", *self.shell.command(line)) for line in reversed(offers)]
        repairs = list(self._repairs(error))
        if ways:
            ways = [*ways, *repairs][:_COMMANDS_MAX]
        else:
            again = _Way("Then run the copy again", *self.shell.command(self.line))
            ways = [*repairs[: _COMMANDS_MAX - 1], again]
        lines, spare = [_reason(error, is_brief=bool(offers))], LINES_MAX - 1 - len(ways)
        for number, way in enumerate(ways):
            is_apart = number < spare if offers else number >= len(ways) - spare
            lines += (
                [way.heading, f"  {way.command}"] if is_apart else [f"{way.heading} {way.command}"]
            )
        return "\n".join(lines)

    def _offers(self, error: Exception) -> Iterator[Offer]:
        line = self.line
        if isinstance(error, Mistake):
            yield from error.offers
        if not isinstance(error, KitError):
            return
        if error.code in _FILE_CHANGED and not line.replaces:
            yield from self._for_changed_file()
            return
        if error.values.get("outgrown"):
            yield _starting_over(line)
        yield from ((fix.why, line.fixed(fix)) for fix in error.fixes)
        if isinstance(error, UnknownArgument):
            yield from _for_unknown(line, error)
        elif isinstance(error, WrongPipeline) and line.log:
            yield "give this copy a log of its own", line.but(log=f"{line.log.rstrip('/')}-2")
        elif isinstance(error, CannotStartOver):
            yield "continue the copy instead", line.but(start_over=False, apply=False)
        elif isinstance(error, Refused):
            yield from _for_refusal(line, error)
        elif error.code in _PAST_LOST:
            yield _starting_over(line)

    def _for_changed_file(self) -> Iterator[Offer]:
        line = self.line
        replacing = line.fixed(Fix("", target={"mode": "overwrite"}))
        yield "replace all rows of the target with those of the files, at each run", replacing
        if not line.key and not is_folder(line.target):
            key = self.saved and likely_key(self.saved[0].load(self.saved[1]))
            by = f"{key}, if that is their key" if key else "a key, which you name as COLUMN"
            # The table has no key yet, and its appended rows may repeat one.
            merging = line.but(key=(key or "COLUMN",), start_over=True)
            yield f"begin again and merge changed files by {by}", merging

    def _repairs(self, error: Exception) -> Iterator[_Way]:
        """Yield the other commands that help, for what no flag of `copy` does."""
        if self.saved is None or not isinstance(error, KitError):
            return
        job, path = self.saved
        # A choice's command is `python -m windowed VERB PIPELINE …`.
        found = [(why, shlex.split(command)[3:]) for why, command in error.choices if command]
        if not isinstance(error, Refused):
            found = [(why, words) for why, words in found if words[0] in _REPAIRS]
        elif not _has_rows(error):
            found = []
        elif isinstance(error, InputChanged | TargetChanged):
            found = [(why, words) for why, words in found if words[-1] != "oldest"][:1]
        else:
            found = [("To see the repairs that keep the rows", ["show"])]
        unset = [name for name in job.secrets if name not in self.shell.variables]
        for why, (verb, *rest) in found:
            command = shlex.join([verb, str(path), *rest[1:]])
            yield _Way(_capital(why), f"{self.shell.program} {command}", unset)


def _for_unknown(line: Line, error: UnknownArgument) -> Iterator[Offer]:
    argument, nearest = str(error.values["argument"]), error.values.get("nearest")
    if nearest and argument not in line.typed(argument):
        yield f"set {nearest} instead", line.renamed(argument, str(nearest))
    yield "copy without it", line.without(argument)


def _for_refusal(line: Line, error: Refused) -> Iterator[Offer]:
    if not _has_rows(error):
        yield "copy everything again", line.but(start_over=True, apply=True)
        return
    offers = [_starting_over(line)]
    # Without the log, a second source cannot be told from the same one, whose rows would repeat.
    may_add = not (line.replaces or is_folder(line.target))
    source = endpoint(line, "source")
    if isinstance(error, InputChanged) and may_add and not _may_overlap(source, error):
        name = identifier("_".join(source.tables[:1] or source.words[-1:]))
        name = f"{name}_2" if name == line.name else name
        # Only a database keeps several logs under one address.
        log = f"{line.log.rstrip('/')}-{name}" if line.log and is_folder(line.log) else line.log
        second = "add this source's rows, if it is a second source", line.but(name=name, log=log)
        offers.insert(0, second)
    yield from offers


def _may_overlap(source: Endpoint, error: InputChanged) -> bool:
    """Tell whether the earlier source may have had one of these topics, whose rows would repeat."""
    earlier = str(error.values["earlier_place"])
    return source.kind == "topic" and may_share_topics(source, earlier)


def _has_rows(error: Refused) -> bool:
    """Tell whether starting over would delete rows that the user has not given up already."""
    if error.values.get("unfinished"):
        return False
    return bool(error.values.get("has_rows", True))


def _starting_over(line: Line) -> Offer:
    return "begin again, after a look at what that deletes", line.but(start_over=True, apply=False)


def _reason(error: Exception, *, is_brief: bool) -> str:
    """Say in one line what happened and, unless commands say it, what to do."""
    if isinstance(error, Mistake):
        return f"{error} [{BadArgument.code}]"
    if not isinstance(error, KitError):
        return f"The copy failed: {' '.join(redacted(error).split()) or type(error).__name__}"
    if isinstance(error, LogMismatch) and not error.values.get("unfinished"):
        return (
            f"An earlier copy wrote {error.values['targets']}, but its log is not in"
            f" {error.values['where']}. If it is elsewhere, use that copy's working directory or"
            f" --log. Only a second source needs a --name of its own. [{error.code}]"
        )
    if is_brief and (isinstance(error, UnknownArgument) or not isinstance(error, BadArgument)):
        return f"{error.summary} [{error.code}]"
    steps = [why for why, command in error.choices if not command or " adopt " in command]
    sentences = re.split(r"(?<=[.?]) (?=[A-Z])", error.sequel)
    sentences += [f"{_capital(' '.join(why.split()))}." for why in steps]
    # Advice for a program is left out, and only the options that it names are kept.
    plain = [one for one in sentences if not (_ARGUMENT.search(one) or _CLASS.search(one))]
    options = dict.fromkeys(name for one in sentences for name in _ARGUMENT.findall(one))
    if options and not is_brief:
        plain.append(f"See also the options {', '.join(options)}, which -s and -t set.")
    return " ".join(filter(None, [error.summary, *plain, f"[{error.code}]"]))


def _capital(text: str) -> str:
    return text[:1].upper() + text[1:]
