"""Remembers which notices a run has given, so that a restart after an outage repeats none."""

from __future__ import annotations

from collections.abc import Hashable
from typing import Any
from weakref import WeakKeyDictionary

from windowed_base.messages.caller import caller
from windowed_base.messages.waits import Waits

# A run has one `Waits` across its restarts.
_GIVEN: WeakKeyDictionary[Waits, dict[Hashable, set[Any]]] = WeakKeyDictionary()


def given_notices(*owner: Hashable) -> set[Any]:
    """Return the set in which this owner keeps its notices for the rest of the run."""
    called = caller()
    # The user does not see the warnings of a trial.
    if called.waits is None or called.collects:
        return set()
    return _GIVEN.setdefault(called.waits, {}).setdefault(owner, set())
