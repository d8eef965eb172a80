"""Joins starting over to a run."""

from __future__ import annotations

from typing import TYPE_CHECKING

from windowed.copies import starting_over
from windowed.copies.anew import may_be_unbound
from windowed.copies.rejects import late_entries
from windowed.copies.surveys import Survey
from windowed.engine.add_ons import Starter
from windowed.wiring.copying import is_full_load
from windowed_base.messages.errors import (
    CommitUnknown,
    Fenced,
    KitError,
    PreviousFailure,
    WouldDelete,
)

if TYPE_CHECKING:
    from windowed.model.components import Components
    from windowed.recovery.facts import Facts


class RenewingStarter(Starter):
    """Asks the guard before a run, and begins anew where that loses nothing."""

    _choose_start = staticmethod(starting_over.recover)
    recover_from_failure = staticmethod(starting_over.recover_from_failure)
    recover_changed_target = staticmethod(starting_over.recover_changed_target)
    as_it_would_start = staticmethod(starting_over.as_it_would_start)
    start_over = staticmethod(starting_over.start_over)

    def may_get_past(
        self, error: KitError, components: Components, facts: Facts, *, is_replay: bool
    ) -> bool:
        """Tell whether an earlier run's plan or empty target may have caused a window's error."""
        if isinstance(error, Fenced | CommitUnknown | PreviousFailure | WouldDelete):
            return False
        if error.passing or not facts.has_windows:
            return False
        return (is_replay and is_full_load(components)) or may_be_unbound(facts)

    def admits_late_sinks(self, components: Components, facts: Facts) -> bool:
        """Tell whether `recover` would only let added sinks or tables join the log."""
        return bool(late_entries(components, facts))

    def gather_evidence(self, components: Components, facts: Facts) -> Survey:
        """Return a survey of the inputs and the sinks."""
        return Survey(components, facts)
