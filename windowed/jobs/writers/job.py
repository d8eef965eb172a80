"""The job of `once`, whose user has neither named a sink nor built one."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import TYPE_CHECKING

from windowed.jobs.job import Job

if TYPE_CHECKING:
    from windowed.jobs.writers.settings import OnceSettings
    from windowed_base.contracts import Sink

# The arguments that sinks advise, with the value if the advice has one.
_ADVICE = re.compile(
    r"(?<!\S)(dead_letters|evolve|exact|ledger_table|load|lock_wait_s|max_connections|other_rows"
    r"""|spool|staging|time_zone)=('[^']*'|"[^"]*"|\w+|(?=[\s.,;]|$))( to the sink)?"""
)


class OnceJob(Job):
    """A job with one sink, whose target messages call `label`."""

    def __init__(
        self, name: str, sinks: Mapping[str, Sink], settings: OnceSettings, label: str
    ) -> None:
        super().__init__(name, sinks, None, settings.listeners, settings.retry)
        self._settings = settings
        self.once_target = label

    def __reduce__(self) -> tuple[object, ...]:
        return OnceJob, (self.name, self.sinks, self._settings, self.once_target)

    def reword(self, text: str) -> str:
        """Name the target instead of the sink, and spell advice as `once` takes it."""
        (name,) = self.sinks
        text = _ADVICE.sub(_spell_advice, text)
        text = text.replace(f"Sink {name}, {self.once_target}:", f"Sink {name}:")
        text = text.replace(f"Sink {name}", f"The write to {self.once_target}")
        return text.replace(f"sink {name}", f"the write to {self.once_target}")


def _spell_advice(match: re.Match[str]) -> str:
    argument, value, receiver = match.groups()
    return f"sink_arguments={{{argument!r}: {value or '…'}}}" + (" to once" if receiver else "")
