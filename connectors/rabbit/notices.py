"""The warnings of RabbitInput. Each says what may be lost, and how to prevent it."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from windowed_base.messages.errors import KitWarning, warn

from ..decoding.messages import SHOWN
from ..notices import given_notices
from .errors import (
    DeliveryLimit,
    IdReused,
    IdsChanged,
    QueueNotSafe,
    TimestampLost,
)
from .messages import SECONDS_MAX, UNREADABLE, Message
from .traits import Traits

_PERSISTENT = 2
_REMOVE_LIMIT = "To remove the limit on RabbitMQ 4, set delivery-limit to -1 in a policy."


class Notices:
    """Issues the warnings of one run or preview. Those about the queue are issued once."""

    def __init__(self, name: str, place: str) -> None:
        self._name, self._place = name, place
        self._told: set[str] = given_notices(__name__, name)
        self.knows_rivals = False
        self._is_receiving = False
        self._postponed: KitWarning | None = None

    @contextmanager
    def receiving(self) -> Iterator[None]:
        """Postpone a warning that a filter raises, until the received messages are logged.

        Otherwise each restart would stop at the same messages, and use up one of their deliveries.
        """
        self._is_receiving = True
        try:
            yield
        finally:
            self._is_receiving = False

    def raise_postponed(self) -> None:
        """Raise the first warning that `receiving` has postponed, if any."""
        if (warning := self._postponed) is not None:
            self._postponed = None
            raise warning

    def deletions(self, traits: Traits) -> None:
        """Warn if the broker deletes the queue by itself."""
        if cases := traits.deletions():
            self._once(
                QueueNotSafe,
                f"the broker deletes {self._place} with its messages {', and '.join(cases)}."
                " Declare a durable queue without auto-delete and x-expires.",
            )

    def discards(self, traits: Traits) -> None:
        """Warn if the broker discards messages that wait too long."""
        if limits := traits.discarding_limits():
            self._once(
                QueueNotSafe,
                f"{self._place} has {' and '.join(limits)}, so the broker discards messages that"
                " the pipeline does not read in time. Give the queue a dead-letter exchange.",
            )

    def rivals(self) -> None:
        """Warn of another consumer."""
        self.knows_rivals = True
        self._once(
            QueueNotSafe,
            f"{self._place} has another consumer, and the messages that it acknowledges never reach"
            " this pipeline. Bind a queue for each consumer. If it is an earlier driver of this"
            " pipeline, nothing is lost.",
        )

    def preview(self, traits: Traits) -> None:
        """Warn if a preview uses up deliveries."""
        if limit := traits.limit_text():
            self._once(
                DeliveryLimit,
                f"{self._place} {limit}. Each preview receives messages and returns them, which"
                " counts as a delivery. The broker drops or dead-letters a message that is returned"
                f" more often than that. Preview a copy of the queue instead. {_REMOVE_LIMIT}",
            )

    def few_deliveries_left(self, traits: Traits, count: int) -> None:
        """Warn that the first message has used half of its deliveries."""
        sparing = (
            " To spare the others, the input begins with a window of one message. If that is"
            " returned too, the order of the queue may change."
        )
        self._once(
            DeliveryLimit,
            f"the next message was already returned {count} times, and {self._place}"
            f" {traits.limit_text() or 'may have a delivery limit from a policy'}. The broker drops"
            " or dead-letters a message that is returned more often."
            f"{'' if traits.is_single_active else sparing}"
            " Stop previews and automatic restarts until the cause is corrected."
            f" {_REMOVE_LIMIT}",
        )

    def reused(self, ids: Sequence[str]) -> None:
        """Warn of dropped messages that differ from the first ones with their ids."""
        count = f"{len(ids):,} message{'' if len(ids) == 1 else 's'}"
        shown = ", ".join(map(repr, ids[:SHOWN])) + (", …" if len(ids) > SHOWN else "")
        text = (
            f"Input {self._name} drops {count} of {self._place} with a known id and another body:"
            f" {shown}. Only the first message with an id is read. Unless these are retries,"
            " publish them again under new ids, and pass an id= that tells messages apart."
        )
        # An id may be personal data.
        logged = f"Input {self._name} drops {count} with a known id and another body."
        self._warn(IdReused(text), logged=logged)

    def equal_rejects(self) -> None:
        """Warn that messages without an id may have been taken for duplicates."""
        self._once(
            IdReused,
            f"redelivered messages of {self._place} have no id and the body of an earlier reject,"
            " so they are dropped as duplicates. They may be separate messages. Give them ids.",
        )

    def persistence(self, traits: Traits, messages: Sequence[Message]) -> None:
        """Warn of messages that a durable classic queue keeps only until the broker stops."""
        is_durable = traits.kind == "classic" and traits.declared.get("durable") is not False
        if is_durable and any(map(_is_transient, messages)):
            self._once(
                QueueNotSafe,
                f"{self._place} has messages that are not persistent. The broker loses those that"
                " are still unread when it restarts. Publish with delivery_mode=2, or use a quorum"
                " queue.",
            )

    def timestamps(self, messages: Sequence[Message]) -> None:
        """Warn of a property `timestamp` that the column cannot hold."""
        if any((one.properties.timestamp or 0) > SECONDS_MAX for one in messages):
            self._once(
                TimestampLost,
                f"messages of {self._place} have a timestamp after the year 9999, so that column is"
                " null. AMQP counts seconds, and their publisher probably sends milliseconds.",
            )

    def ids_changed(self, before: str, now: str) -> None:
        """Warn that redelivered messages are not recognised under their new ids."""
        self._once(
            IdsChanged,
            f"the last window was read with {before}, so {now} does not recognise its messages."
            " The broker has redelivered messages with the same bodies, and they are read again."
            " Check the sinks for duplicates. Change id= only after a run that ended normally.",
        )

    def _once(self, kind: type[KitWarning], text: str) -> None:
        if text not in self._told:
            self._warn(kind(f"Input {self._name}: {text}"))
            self._told.add(text)

    def _warn(self, warning: KitWarning, logged: str | None = None) -> None:
        try:
            warn(warning, logged=logged)
        except KitWarning:
            if not self._is_receiving:
                raise
            self._postponed = self._postponed or warning


def _is_transient(message: Message) -> bool:
    """A message with unreadable headers has no other properties either."""
    properties = message.properties
    return properties.headers is not UNREADABLE and properties.delivery_mode != _PERSISTENT
