"""Tells the sinks of the copies and migrations in a window, before they stage it."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from typing import TYPE_CHECKING

from windowed.spark.frames import frames_of
from windowed.wiring.copying import tables_of_frame
from windowed_addons.mirrors.abilities import FeedsMirror, MirrorsChanges
from windowed_addons.mirrors.seen_keys import find_skipped_copy, record_skipped_copy
from windowed_base.contracts import has_ability, stages_as_given, with_ability
from windowed_base.model.news import FrameNews, SinkNews

if TYPE_CHECKING:
    from windowed.model.components import Components, OutputsNote
    from windowed_base.contracts import Frame, Input, Output, Sink, Storage
    from windowed_base.model.window import Window


def follows_migrations(components: Components, name: str, frame: str) -> bool:
    """Tell whether a frame of input `name` reaches, as it is, only tables that can migrate."""
    return components.policy.follows_source_columns and all(
        stages_as_given(sink)
        and has_ability(sink, MirrorsChanges)
        and sink.follows_migrations(table)
        for sink_name, sink in components.sinks.items()
        for table in tables_of_frame(components, name, frame, sink_name)
    )


def announce(
    components: Components,
    window: Window,
    sinks: Mapping[str, Sink],
    forget_schema: Callable[[str], None],
) -> OutputsNote:
    """Tell the sinks the news. The result also tells them what the transform has left alone."""
    told = dict(news_for(components, window, sinks))
    followers = with_ability(sinks, MirrorsChanges)
    for name, news in told.items():
        if name in followers:
            followers[name].announce(window, news)
        if any(each.migration for each in news.tables.values()):
            forget_schema(name)

    def tell_passed_on(frames: Mapping[str, Frame], outputs: Mapping[str, Output]) -> None:
        """Announce the window again to each sink whose copy begins behind a transform."""
        for name, follower in followers.items():
            news = told[name]
            begins = any(copy.begins and copy.cause == "source" for copy in news.copies)
            if begins and not news.is_exact and stages_as_given(sinks[name]):
                follower.announce(window, with_passed_on(news, frames, outputs[name]))

    return tell_passed_on


def news_for(
    components: Components, window: Window, sinks: Mapping[str, Sink]
) -> Iterator[tuple[str, SinkNews]]:
    """Yield the news of a window for each of these sinks."""
    frames = [
        (name, frame, _with_new_names(components.inputs[name], frame, news))
        for name, source in with_ability(components.inputs, FeedsMirror).items()
        if name in window.plans
        for frame, news in _read_news(components.log.storage, window, name, source).items()
    ]
    origins = {news.copy: (name, frame) for name, frame, news in frames if news.copy is not None}
    for sink_name, sink in sinks.items():
        is_exact = components.policy.passes_rows_on and stages_as_given(sink)
        tables = {
            table: news if is_exact else _as_hint(news)
            for name, frame, news in frames
            for table in tables_of_frame(components, name, frame, sink_name)
        }
        yield sink_name, SinkNews(tables, list(origins), is_exact, origins=origins)


def _read_news(
    storage: Storage, window: Window, name: str, source: FeedsMirror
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
