"""Tells the sinks of the copies and migrations in a window, before they stage it."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import TYPE_CHECKING

from windowed.spark.frames import frames_of
from windowed.wiring.copying import tables_of_frame
from windowed_addons.mirrors.abilities import FollowsSource, ReportsNews
from windowed_addons.mirrors.seen_keys import find_skipped_copy, record_skipped_copy
from windowed_base.contracts import has_ability, stages_as_given, with_ability
from windowed_base.contracts.news import FrameNews, SinkNews
from windowed_base.contracts.sink import modes_of

if TYPE_CHECKING:
    from windowed.model.components import Parts
    from windowed_base.contracts import Input, Output, Sink, Storage
    from windowed_base.model.window import Window

_UPSERTS = {"upsert", "apply_changes"}


def follows_migrations(parts: Parts, name: str, frame: str) -> bool:
    """Tell whether a frame of input `name` reaches, as it is, only tables that can migrate."""
    return parts.is_copy and all(
        stages_as_given(sink)
        and has_ability(sink, FollowsSource)
        and sink.follows_migrations(table)
        for sink_name, sink in parts.sinks.items()
        for table in tables_of_frame(parts, name, frame, sink_name)
    )


def keeps_history(parts: Parts) -> bool:
    """Tell whether some sink keeps every version of its rows."""
    return any(mode.name == "history" for sink in parts.sinks.values() for mode in modes_of(sink))


def only_appends(parts: Parts) -> bool:
    """Tell whether no sink ever replaces a row."""
    return {mode.name for sink in parts.sinks.values() for mode in modes_of(sink)} == {"append"}


def last_window_wins(parts: Parts) -> bool:
    """Tell whether some sink may replace a key's row with an older one that is read later."""
    return any(
        # A deleted key has no version left to compare with.
        (mode.name in _UPSERTS or "last" in dict(mode.combine).values())
        and (mode.order_by is None or mode.delete is not None)
        for sink in parts.sinks.values()
        for mode in modes_of(sink)
    )


def only_upserts(parts: Parts) -> bool:
    """Tell whether no row counts twice if it is read again."""
    names = {mode.name for sink in parts.sinks.values() for mode in modes_of(sink)}
    return parts.store is None and names <= _UPSERTS


def news_for(
    parts: Parts, window: Window, sinks: Mapping[str, Sink]
) -> Iterator[tuple[str, SinkNews]]:
    """Yield the news of a window for each of these sinks."""
    frames = [
        (name, frame, _with_new_names(parts.inputs[name], frame, news))
        for name, source in with_ability(parts.inputs, ReportsNews).items()
        if name in window.plans
        for frame, news in _read_news(parts.log.storage, window, name, source).items()
    ]
    origins = {news.copy: (name, frame) for name, frame, news in frames if news.copy is not None}
    for sink_name, sink in sinks.items():
        is_exact = parts.is_copy and stages_as_given(sink)
        tables = {
            table: news if is_exact else _as_hint(news)
            for name, frame, news in frames
            for table in tables_of_frame(parts, name, frame, sink_name)
        }
        yield sink_name, SinkNews(tables, list(origins), is_exact, origins=origins)


def _read_news(
    storage: Storage, window: Window, name: str, source: ReportsNews
) -> dict[str, FrameNews]:
    """Return an input's news. Record the copies that a skip gives up, and tell later copies."""
    by_frame = dict(source.news(window.plans[name], window.skips))
    for frame, news in by_frame.items():
        if news.is_copy_skipped:
            record_skipped_copy(storage, name, frame, window.id)
        if news.is_copied_again:
            skipped_window = find_skipped_copy(storage, name, frame, until=window.id)
            by_frame[frame] = replace(news, skipped_window=skipped_window)
    return by_frame


def with_passed_on(news: SinkNews, frames: Mapping[str, Output], output: Output) -> SinkNews:
    """Add the tables for which a sink's output has one of the frames that were read."""
    given = set(map(id, frames_of(frames)))
    tables = output.items() if isinstance(output, Mapping) else [(None, output)]
    # A table with another name may get this frame now, and another in the next window.
    own = [table for table, frame in tables if id(frame) in given and table in news.tables]
    return replace(news, passed_on=own)


def _with_new_names(source: Input, frame: str, news: FrameNews) -> FrameNews:
    if not (choice := source.column_choice) or news.migration is None:
        return news
    migration = choice.apply_to_migration(choice.table_of(frame), news.migration)
    return replace(news, migration=migration)


def _as_hint(news: FrameNews) -> FrameNews:
    return replace(news, migration=news.migration and replace(news.migration, is_exact=False))
