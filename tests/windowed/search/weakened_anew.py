"""Beginning anew with one safeguard taken out. Each function applies its patch."""

from tests.windowed.search.anew_drivers import TableSeam, TableSink
from windowed.copies import anew, starting_over
from windowed.recovery.fences import HOLDS_NOTHING, STARTS_OVER, fence_entry
from windowed_base.messages.errors import Fenced
from windowlog.log import WindowLog


def no_fence(patch):
    patch.setattr(starting_over, "_fence", lambda components, held, *args, **kwargs: dict(held))


def fence_from_any_entry(patch):
    """The compare-and-set expects the present entry, not the one that the start was based on."""
    fence = starting_over._fence

    def weakened(components, held, *args, **kwargs):
        return fence(
            components, {name: components.sinks[name].held() for name in held}, *args, **kwargs
        )

    patch.setattr(starting_over, "_fence", weakened)


def fence_last_sink_first(patch):
    fence = starting_over._fence

    def weakened(components, held, *args, **kwargs):
        return {
            name: fence(components, {name: held[name]}, *args, **kwargs)[name]
            for name in sorted(held, reverse=True)
        }

    patch.setattr(starting_over, "_fence", weakened)


def fence_with_valid_digest(patch):
    patch.setattr(starting_over, "fence_entry", lambda entry, purpose: entry)


def fence_without_purpose(patch):
    patch.setattr(starting_over, "fence_entry", lambda entry, _: fence_entry(entry, HOLDS_NOTHING))


def header_above_ledgers_only(patch):
    def weakened(log, inputs, held):
        return max((entry.window_id for entry in held.values() if entry), default=0)

    patch.setattr(starting_over, "highest_window", weakened)


def header_without_gap(patch):
    """The new log begins right after the highest window, so two attempts choose one header."""
    highest = starting_over.highest_window
    patch.setattr(starting_over, "highest_window", lambda *args: highest(*args) - 1)


def no_mark(patch):
    patch.setattr(WindowLog, "mark", lambda *_: None)


def no_check_before_clearing(patch):
    finish = starting_over._finish

    def weakened(*args, **kwargs):
        with patch.context() as inner:
            inner.setattr(starting_over, "_ledgers", lambda *args, **kwargs: {})
            return finish(*args, **kwargs)

    patch.setattr(starting_over, "_finish", weakened)


def no_check_after_clearing(patch):
    def weakened(components, fences, entries, *args, **kwargs):
        for name, sink in components.sinks.items():
            if sink.held() != fences[name]:
                raise Fenced(pipeline=components.pipeline, evidence="it has moved the ledger")
            _, clear = sink.clearing(keeps_rows=False)
            clear()
            sink.adopt(sink.held(), entries[name])

    patch.setattr(starting_over, "_finish", weakened)


def no_second_fence(patch):
    patch.setattr(starting_over, "_fence_again", lambda *args, **kwargs: None)


def adopt_before_clearing(patch):
    finish = starting_over._finish

    def weakened(components, fences, entries, *args, **kwargs):
        for name, sink in components.sinks.items():
            sink.adopt(fences[name], entries[name])
        return finish(components, entries, entries, *args, **kwargs)

    patch.setattr(starting_over, "_finish", weakened)


def clearing_ignores_keeps_rows(patch):
    clearing = TableSeam.clearing
    patch.setattr(TableSeam, "clearing", lambda sink, **_: clearing(sink, keeps_rows=False))


def drop_without_second_look(patch):
    patch.setattr(TableSink, "drop_if_empty", TableSink.delete_rows)


def full_load_clears(patch):
    finish = starting_over._finish

    def weakened(components, fences, entries, purpose, *args, **kwargs):
        return finish(components, fences, entries, STARTS_OVER, *args, **kwargs)

    patch.setattr(starting_over, "_finish", weakened)


def no_check_for_committed_rows(patch):
    patch.setattr(
        anew, "find_unbound_log", lambda components, facts: anew.Unbound(may_drop_plans=True)
    )
