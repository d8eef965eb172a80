"""Two abilities of version 0.5.0 that are now parts of others. New code can ignore them.

The kit finds an ability by its methods, so a connector that names one of these keeps working.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from windowed_base.contracts.abilities import Ability
from windowed_base.contracts.base import required
from windowed_base.model.news import FrameNews, SinkNews
from windowed_base.model.values import Plan, Skip
from windowed_base.model.window import Window


class ReportsNews(Ability):
    """The part of `FeedsMirror` that reports full copies and migrations."""

    @required
    def news(self, plan: Plan, skips: Sequence[Skip]) -> Mapping[str, FrameNews]:
        """See `FeedsMirror.news`."""


class FollowsSource(Ability):
    """The part of `MirrorsChanges` that follows full copies and migrations."""

    @required
    def follows_migrations(self, table: str | None) -> bool:
        """See `MirrorsChanges.follows_migrations`."""

    @required
    def announce(self, window: Window, news: SinkNews) -> None:
        """See `MirrorsChanges.announce`."""
