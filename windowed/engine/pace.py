"""When a run may plan its next window: as its trigger says, or at the pace that suits its sinks."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from windowed_base.arguments import check_flag, known_arguments
from windowed_base.contracts import NeedsRest, Sink, with_ability
from windowed_base.messages.errors import BadArgument

if TYPE_CHECKING:
    from windowed.model.stopping import Clock


@dataclass(frozen=True, slots=True)
class Trigger:
    """The seconds between the starts of two windows; 0 means no pause. See `every`."""

    interval_s: float = 0.0
    catch_up: bool = field(default=False, repr=False)


@known_arguments
def every(seconds: float, *, catch_up: bool = False) -> Trigger:
    """Start a window at a fixed interval. If one takes longer, the next follows at once.

    Args:
        seconds: The interval. With 0, a window starts as soon as there is data, whatever the sinks.
        catch_up: Whether the windows of a backlog follow each other at once, as with `--every`.
            Default: False, which starts one window in each interval.

    Raises:
        BadArgument: The interval is not a number of 0 or more and below 1e9.

    Example:
        >>> every(10)
        Trigger(interval_s=10.0)
    """
    value: object = seconds
    if isinstance(value, bool) or not isinstance(value, int | float) or not 0 <= value < 1e9:
        allowed = "Pass a number of seconds, 0 or more and below 1e9"
        raise BadArgument(argument="every(seconds)", value=seconds, allowed=allowed)
    check_flag("catch_up", catch_up)
    return Trigger(float(value), catch_up)


class Pace:
    """The pauses between a run's windows. Without a trigger, the sinks choose them.

    A run has caught up when it can plan nothing more from the data that it last saw. If that took
    more than one window, or the run has just started, the data was a backlog.
    """

    def __init__(self, trigger: Trigger | None, sinks: Mapping[str, Sink], clock: Clock) -> None:
        self._trigger = trigger or Trigger()
        self._sinks = with_ability(sinks, NeedsRest) if trigger is None else {}
        self._clock = clock
        self._due_s = clock.monotonic_s()
        self._has_caught_up = False
        self._windows_since_caught_up = 0

    @property
    def interval_s(self) -> float:
        """The trigger's interval, or 0 if new data need not wait for one."""
        return self._trigger.interval_s

    @property
    def pauses_when_caught_up(self) -> bool:
        """Whether it matters that the run notices when it has caught up."""
        return self._trigger.catch_up or bool(self._sinks)

    def after_window(self) -> float:
        """Return the seconds to pause after a window."""
        self._windows_since_caught_up += 1
        return 0.0 if self._trigger.catch_up else self._until_next_interval_s()

    def after_catching_up(self) -> float:
        """Return the seconds to pause when there was nothing more to plan."""
        window_count = self._windows_since_caught_up
        was_backlog = window_count > 1 or not self._has_caught_up
        self._windows_since_caught_up = 0
        self._has_caught_up = True
        if not (self._sinks and window_count):
            return self._until_next_interval_s()
        rest_s = max(sink.begin_rest() for sink in self._sinks.values())
        return 0.0 if was_backlog else rest_s

    def _until_next_interval_s(self) -> float:
        now_s = self._clock.monotonic_s()
        self._due_s = max(self._due_s + self.interval_s, now_s)
        return self._due_s - now_s
