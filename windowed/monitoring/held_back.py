"""Says how much a source keeps for a job that waits or ends, since that can fill its disk."""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Mapping
from contextlib import suppress

from windowed.model.components import Components
from windowed.model.health import Health, JobState
from windowed.progress import Listener, size_text
from windowed_base.contracts import OwnsResources, with_ability
from windowed_base.messages.caller import calling
from windowed_base.messages.errors import Fenced, KitError, Outage, StorageFailed, tell
from windowed_base.messages.waits import Waits
from windowed_base.model.values import Json
from windowed_base.model.window import Window
from windowed_base.retries.retry import RetryPolicy
from windowed_base.retries.waiting import call_abandonable

logger = logging.getLogger(__name__)

FIRST_AFTER_S = 30.0
AGAIN_AFTER_S = 600.0
# The source may be what the job is waiting for, and a stopped job must end within seconds.
_ANSWER_S = 5.0
_ANSWER_AFTER_STOP_S = 1.0


class HeldBackNotices(Listener):
    """Follows the positions of one run across its restarts, and asks the inputs about them."""

    def __init__(self, waits: Waits) -> None:
        self.components: Components | None = None
        self.positions: Mapping[str, Json] = {}
        self._waits = waits
        self._error: BaseException | None = None
        self._due_s: float | None = None

    def planned(self, window: Window, *, replay: bool) -> None:
        """Note the newest positions."""
        self.positions = window.positions

    def failed(self, error: BaseException) -> None:
        """Note the error. A start that fails at a sink has not read the positions yet."""
        self._error = error
        if self.positions or self.components is None or not isinstance(error, Exception):
            return
        if (
            self._inputs()
            and self.components.log.has_header
            and not isinstance(error, StorageFailed)
        ):
            with suppress(KitError, OSError):
                window = self.components.log.scan().window
                self.positions = {} if window is None else window.positions

    def tell_if_due(self, health: Health) -> None:
        """Tell now and then while the job is stalled or failing."""
        if health.is_well or health.is_only_incomplete:
            self._due_s = None
            self._error = None
        elif self._due_s is None:
            self._due_s = time.monotonic() + FIRST_AFTER_S
        elif time.monotonic() >= self._due_s and health.is_running:
            self._due_s = time.monotonic() + AGAIN_AFTER_S
            self._tell("the job goes on.")

    def tell_at_end(self, health: Health) -> None:
        """Tell after a service or a failure, unless another driver has taken over."""
        is_unfinished = self._waits.is_service or health.state is JobState.FAILED
        if is_unfinished and not isinstance(self._error, Fenced):
            self._tell("the job runs again. To give the job up, use `windowed detach`.")

    def _inputs(self) -> Mapping[str, OwnsResources]:
        return with_ability(self.components.inputs, OwnsResources) if self.components else {}

    def _tell(self, until: str) -> None:
        for name, source in self._inputs().items():
            position = self.positions.get(name)
            if position is not None and (amount := self._ask(name, source, position)):
                text = f"Input {name} holds back {amount} on its source's disk. That grows until"
                tell(f"{text} {until}", logger, logging.WARNING)

    def _ask(self, name: str, source: OwnsResources, position: Json) -> str | None:
        """Return the amount in words, or None if the source keeps nothing any more."""
        unknown = "an unknown amount"
        error = self._error
        if (
            isinstance(error, KitError)
            and error.outage is Outage.LOGIN
            and error.values.get("input") == name
        ):
            return unknown  # A further login could lock the account.
        limit_s = _ANSWER_AFTER_STOP_S if self._waits.is_stopping else _ANSWER_S
        given_up = threading.Event()
        waits = Waits(given_up, silence_timeout_s=limit_s)
        try:
            with calling(waits=waits), RetryPolicy(request_timeout_s=0).applied():
                size_bytes = call_abandonable(lambda: source.held_back_bytes(position), name)
        except KitError as refusal:
            return unknown if refusal.passing or refusal.outage else None
        except Exception:  # noqa: BLE001 (it must not hide how the run has ended)
            return unknown
        finally:
            given_up.set()
        return None if size_bytes is None else size_text(size_bytes)
