"""What `copy` says when it stops: the reason, and the user's own command with the correction."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from windowed.errors import (
    CannotStartOver,
    InputChanged,
    LedgerLost,
    LogMismatch,
    LogServesOther,
    NothingToReload,
    Refused,
    RowsDeleted,
    TargetChanged,
    WouldDelete,
)
from windowed_copy.endpoints import Endpoint, bare, endpoint, endpoints, identifier, is_folder
from windowed_copy.job_file import JobFile
from windowed_copy.line import Line, Mistake, Offer
from windowed_copy.stops.keys import likely_key
from windowed_copy.stops.losses import (
    as_other_job,
    drops_protection,
    offer_other_target,
    vet_overwrite,
)
from windowed_copy.stops.shell import Shell
from windowed_copy.topics import may_share_topics
from windowlog.errors import BadArgument, KitError, UnknownArgument, WrongPipeline
from windowlog.ownership.protection import IGNORE, RELOAD
from windowlog.ownership.sharing import KEEPING
from windowlog.redaction import redacted
from windowlog.words import Fix, Words

LINES_MAX = 5
_COMMANDS_MAX = 3
# A file that was read has been cut short, edited or replaced.
_FILE_CHANGED = ("FI3", "FI4", "FI8")
# What the log or the sink has stored is damaged, or cannot be read again.
_PAST_LOST = ("FI7", "FS7", "WL4", "WL12", "WL23")
_FOLDER_TAKEN = "FS1"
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
        if isinstance(error, WouldDelete) and (preview := self._preview_take_over(error)):
            return preview
        safe, losing = self._sort_offers(error)
        offers = [*safe, *losing]
        ways = self._choose_ways(error, safe, losing)
        lines, spare = [_reason(error, is_brief=bool(offers))], LINES_MAX - 1 - len(ways)
        if self.saved and self.line.changes and isinstance(error, WouldDelete) and error.fixes:
            detach = f"{self.shell.program} detach {self.saved[1]} changes"
            lines.insert(0, f"If you give this mirror up, drop its slot with `{detach}`.")
        for number, way in enumerate(ways):
            is_apart = number < spare if offers else number >= len(ways) - spare
            lines += (
                [way.heading, f"  {way.command}"] if is_apart else [f"{way.heading} {way.command}"]
            )
        return "\n".join(lines)

    def _choose_ways(self, error: Exception, safe: list[Offer], losing: list[Offer]) -> list[_Way]:
        """Return the commands to print. The first one loses nothing."""
        ways = [_Way(f"To {why}", *self.shell.command(line)) for why, line in [*safe, *losing]]
        repairs = list(self._repairs(error))
        again = self.shell.command(self.line.but(apply=False))
        if not ways:
            return [*repairs[: _COMMANDS_MAX - 1], _Way("Then run the copy again", *again)]
        if not safe and repairs and isinstance(error, Refused):
            ways.insert(0, repairs.pop(0))
        elif not safe:
            ways.insert(0, _Way("To lose nothing, correct the cause and run again", *again))
        return [*ways, *repairs][:_COMMANDS_MAX]

    def _preview_take_over(self, error: WouldDelete) -> str | None:
        """Return what --apply would delete, if the user has named all of it in --take-over."""
        values: Any = error.values
        if self.line.apply or not set(values["names"]) <= set(self.line.take_over):
            return None
        deleted = "".join(f"\n  * delete {finding}" for finding in values["all_findings"])
        offer = self.offer("do that and copy", self.line.but(apply=True))
        return f"Nothing was deleted. With --apply:{deleted}\n{offer}"

    def _sort_offers(self, error: Exception) -> tuple[list[Offer], list[Offer]]:
        """Return the offers that lose no data, and those that say what they lose."""
        typed = self.line
        safe: list[Offer | None] = []
        losing: list[Offer | None] = []
        seen = {typed}
        for why, offered in self._offers(error):
            # An --apply that was typed has confirmed another command than this one.
            line = offered.but(apply=False) if typed.apply else offered
            if line in seen or drops_protection(typed, line):
                continue
            seen.add(line)
            if line.replaces and (isinstance(error, Mistake) or not typed.replaces):
                harmless, harmful = vet_overwrite(why, line)
                safe.append(harmless)
                losing.append(harmful)
            else:
                (losing if _gives_consent(typed, line, error) else safe).append((why, line))
        return list(filter(None, safe)), list(filter(None, losing))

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
        yield from _for_error(line, error)

    def _for_changed_file(self) -> Iterator[Offer]:
        line = self.line
        replacing = line.fixed(Fix("", target={"mode": "overwrite"}))
        yield "replace all rows of the target with those of the files, at each run", replacing
        if not line.key and not is_folder(line.target):
            key = self.saved and likely_key(self.saved[0].load(self.saved[1]))
            by = f"{key}, if that is their key" if key else "a key, which you name as COLUMN"
            # The table has no key yet, and its appended rows may repeat one.
            merging = line.but(key=(key or "COLUMN",), start_over=True)
            yield (
                f"delete all rows (this only shows them), and then merge changed files by {by}",
                merging,
            )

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


def _gives_consent(typed: Line, offered: Line, error: Exception) -> bool:
    """Tell whether an offer allows a delete that the typed command does not."""
    added = set(offered.target_option) - set(typed.target_option)
    # A mirror that joins another job's table overwrites the rows with its own keys.
    joins = isinstance(error, WouldDelete) and "other_rows=keep" in added
    removes = joins or "other_rows=remove" in added
    takes_over = not set(offered.take_over) <= set(typed.take_over)
    # One with --apply is offered only for a target that has no rows to lose.
    starts_over = offered.start_over and not (typed.start_over or offered.apply)
    return removes or takes_over or starts_over or (offered.allow_empty and not typed.allow_empty)


def _for_error(line: Line, error: KitError) -> Iterator[Offer]:
    match error:
        case UnknownArgument():
            yield from _for_unknown(line, error)
        case WrongPipeline() if line.log:
            yield "give this copy a log of its own", line.but(log=f"{line.log.rstrip('/')}-2")
        case WouldDelete():
            yield from _for_endangered_rows(line, error)
        case RowsDeleted():
            yield from _for_deleted_rows(line, error)
        case CannotStartOver():
            yield from _for_refused_start_over(line, error)
        case Refused():
            yield from _for_refusal(line, error)
        case _ if error.code == _FOLDER_TAKEN and not error.fixes:
            yield from filter(None, [offer_other_target(line)])
        case _ if error.code in _PAST_LOST:
            yield _starting_over(line)


def _for_endangered_rows(line: Line, error: WouldDelete) -> Iterator[Offer]:
    values: Any = error.values
    names = values["names"]
    if values["is_matched"] and values["owns_others"] and not endpoints(line)[1].routes:
        excluded = (*line.exclude, *map(bare, values["frames"]))
        yield "keep those rows, and copy only the other tables", line.but(exclude=excluded)
    # The sink of a template has found free names by itself.
    if not error.fixes and (elsewhere := offer_other_target(line)):
        yield elsewhere
    yield "delete those rows (this only shows them)", line.taking_over(names)
    if line.changes and not line.start_over:
        why = "share the table, which overwrites the stored rows that have the source's keys"
        yield why, line.fixed(KEEPING)


def _for_deleted_rows(line: Line, error: RowsDeleted) -> Iterator[Offer]:
    if error.values["obstacle"]:
        yield _starting_over(line.but(if_deleted=""))
    else:
        yield "load them again, as far as the source has them", line.but(if_deleted=RELOAD)
    yield "go on without them", line.but(if_deleted=IGNORE)


def _for_refused_start_over(line: Line, error: CannotStartOver) -> Iterator[Offer]:
    if isinstance(error, LogServesOther):
        yield _as_own_job(line)
        return
    yield "continue the copy instead", line.continuing()
    if isinstance(error, NothingToReload):
        if line.typed("start"):
            yield "begin again from the source's oldest data", line.without("start")
        yield "delete all rows of the target anyway", line.but(allow_empty=True)


def _as_own_job(line: Line) -> Offer:
    name = identifier("_".join([*endpoint(line, "target").words[-1:], *line.table[:1]]))
    return "give this target a name and a log of its own", as_other_job(line, name)


def _for_unknown(line: Line, error: UnknownArgument) -> Iterator[Offer]:
    argument, nearest = str(error.values["argument"]), error.values.get("nearest")
    if nearest and argument not in line.typed(argument):
        yield f"set {nearest} instead", line.renamed(argument, str(nearest))
    else:  # A misspelt option may have been meant to protect something.
        yield "copy without it", line.without(argument)


def _for_refusal(line: Line, error: Refused) -> Iterator[Offer]:
    # The log may serve the target that was named before.
    is_elsewhere = isinstance(error, TargetChanged) or (isinstance(error, LedgerLost) and line.log)
    if is_elsewhere and not _has_rows(error) and not error.values.get("unfinished"):
        yield _as_own_job(line)
        yield _starting_over(line)
        return
    if not _has_rows(error):
        yield "copy everything again", line.but(start_over=True, apply=True)
        return
    offers = [_starting_over(line)]
    # Without the log, a second source cannot be told from the same one, whose rows would repeat.
    may_add = not (line.replace or is_folder(line.target))
    source = endpoint(line, "source")
    if isinstance(error, InputChanged) and may_add and not _may_overlap(source, error):
        name = identifier("_".join(source.tables[:1] or source.words[-1:]))
        second = "add this source's rows, if it is a second source", as_other_job(line, name)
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
    return "delete all rows of the target and begin again (this only shows them)", line.but(
        start_over=True, apply=False
    )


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
