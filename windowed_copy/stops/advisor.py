"""Writes the message of a stop: the reason, and then the commands that help, the safest first."""

from __future__ import annotations

import shlex
from dataclasses import dataclass

from windowed.errors import InputChanged, Refused, TargetChanged, WouldDelete
from windowed_copy.corrections import remove_consent
from windowed_copy.job_file import JobFile
from windowed_copy.request import parse_request
from windowed_copy.stops.losses import allows_more_deletes, drops_protection, vet_overwrite
from windowed_copy.stops.offers import has_rows_to_lose, list_offers, name_lossless_step
from windowed_copy.stops.reason import capitalize_first, describe_reason
from windowed_copy.stops.shell import Shell, ShellCommand
from windowlog.declarations import CommandLine, ReadsManyTables, UsageError
from windowlog.declarations.command_line import Offer
from windowlog.errors import KitError

# A stop must be short enough to be read at a glance.
_LINES_MAX = 5
_COMMANDS_MAX = 3
_REPAIR_VERBS = ("skip", "reset", "reread")


@dataclass(frozen=True)
class _Suggestion:
    """A command to print, with a purpose such as "To copy all tables"."""

    purpose: str
    command: ShellCommand

    def format(self, *, on_two_lines: bool) -> str:
        """Return the purpose, any variables that must be set first, and the command."""
        heading = self.purpose
        if self.command.unset_variables:
            variables = " and ".join(self.command.unset_variables)
            heading += f" (first set {variables}, as no password is shown)"
        separator = "\n  " if on_two_lines else " "
        return f"{heading}:{separator}{self.command.text}"


@dataclass
class Advisor:
    """Explains the stops of one command.

    Attributes:
        line: The command, without the steps that it has already taken.
        shell: Spells the commands that are printed.
        saved_job: The job, once its file exists for the other commands.
    """

    line: CommandLine
    shell: Shell
    saved_job: JobFile | None = None

    def format_offer(self, purpose: str, line: CommandLine) -> str:
        """Return a command under the heading "To PURPOSE:"."""
        return self._suggest_copy(f"To {purpose}", line).format(on_two_lines=True)

    def explain_stop(self, error: Exception) -> str:
        """Return the whole message for an error."""
        safe_offers, losing_offers = self._sort_offers(error)
        has_offers = bool(safe_offers or losing_offers)
        suggestions = self._choose_suggestions(error, safe_offers, losing_offers)
        lines = []
        is_blocked = isinstance(error, WouldDelete) and error.fixes
        if self.saved_job and is_blocked and _has_slot(self.line):
            detach = f"{self.shell.program} detach {self.saved_job.path} changes"
            lines.append(f"If you give this mirror up, drop its slot with `{detach}`.")
        lines.append(describe_reason(error, is_brief=has_offers))
        # Spare lines go to the `copy` commands, which come first with offers and last without.
        spare_lines = _LINES_MAX - 1 - len(suggestions)
        for index, suggestion in enumerate(suggestions):
            rank = index if has_offers else len(suggestions) - 1 - index
            lines.append(suggestion.format(on_two_lines=rank < spare_lines))
        return "\n".join(lines)

    def _suggest_copy(self, purpose: str, line: CommandLine) -> _Suggestion:
        return _Suggestion(purpose, self.shell.spell_command(line))

    def _choose_suggestions(
        self, error: Exception, safe_offers: list[Offer], losing_offers: list[Offer]
    ) -> list[_Suggestion]:
        """Return the commands to print. A way that loses no data is first, if there is one."""
        suggestions = [
            self._suggest_copy(f"To {purpose}", line)
            for purpose, line in [*safe_offers, *losing_offers]
        ]
        repairs = self._suggest_repairs(error)
        same_line = remove_consent(self.line, self.line)
        if not suggestions:
            run_again = self._suggest_copy("Then run the copy again", same_line)
            return [*repairs[: _COMMANDS_MAX - 1], run_again]
        if not safe_offers and repairs and isinstance(error, Refused):
            suggestions.insert(0, repairs.pop(0))
        elif not safe_offers and (step := name_lossless_step(error)):
            purpose = f"To lose nothing, {step} and run again"
            suggestions.insert(0, self._suggest_copy(purpose, same_line))
        return [*suggestions, *repairs][:_COMMANDS_MAX]

    def _sort_offers(self, error: Exception) -> tuple[list[Offer], list[Offer]]:
        """Return the error's offers that lose no data, and those that say what they lose.

        Repeated offers are left out, and so are those that lack one of the user's protections.
        """
        typed = self.line
        safe_offers: list[Offer] = []
        losing_offers: list[Offer] = []
        seen_lines = {typed}
        for purpose, offered in list_offers(typed, error, self.saved_job):
            line = remove_consent(typed, offered)
            if line in seen_lines or drops_protection(typed, line):
                continue
            seen_lines.add(line)
            if line.replaces_rows and (isinstance(error, UsageError) or not typed.replaces_rows):
                vetted = vet_overwrite(purpose, line)
                if vetted.safe is not None:
                    safe_offers.append(vetted.safe)
                if vetted.losing is not None:
                    losing_offers.append(vetted.losing)
            elif allows_more_deletes(typed, line, error):
                losing_offers.append((purpose, line))
            else:
                safe_offers.append((purpose, line))
        return safe_offers, losing_offers

    def _suggest_repairs(self, error: Exception) -> list[_Suggestion]:
        """Return commands on the saved job, such as `skip`, for what no flag of `copy` does."""
        job = self.saved_job
        if job is None or not isinstance(error, KitError):
            return []
        unset_variables = [name for name in job.secrets if name not in self.shell.variables]
        suggestions = []
        for repair in _select_repairs(error):
            arguments = shlex.join([repair.verb, str(job.path), *repair.arguments])
            command = ShellCommand(f"{self.shell.program} {arguments}", unset_variables)
            suggestions.append(_Suggestion(capitalize_first(repair.purpose), command))
        return suggestions


def _has_slot(line: CommandLine) -> bool:
    """Tell a database's changes from those of a topic or a lake table, which need no slot."""
    return line.changes and isinstance(parse_request(line).source_connector, ReadsManyTables)


@dataclass(frozen=True)
class _Repair:
    """The command `windowed VERB PIPELINE ARGUMENTS`, and what it is for."""

    purpose: str
    verb: str
    arguments: list[str]


def _select_repairs(error: KitError) -> list[_Repair]:
    """Return those of the error's own commands that make sense for a user of `copy`."""
    repairs = []
    for purpose, command in error.choices:
        if command:
            # The words are `python -m windowed VERB PIPELINE ARGUMENTS`.
            words = shlex.split(command)
            repairs.append(_Repair(purpose, verb=words[3], arguments=words[5:]))
    if not isinstance(error, Refused):
        return [repair for repair in repairs if repair.verb in _REPAIR_VERBS]
    if not has_rows_to_lose(error):
        return []
    if isinstance(error, InputChanged | TargetChanged):
        # A repair that goes back to the oldest window could repeat rows.
        return [repair for repair in repairs if repair.arguments[-1:] != ["oldest"]][:1]
    return [_Repair("To see the repairs that keep the rows", verb="show", arguments=[])]
