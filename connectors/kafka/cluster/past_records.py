"""Compares the topics of a cluster with the position that an input has reached."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from windowed_base.contracts.past_data import PastData

from .offsets import (
    Position,
    Snapshot,
    TopicPosition,
    TopicSnapshot,
    Truncations,
)


def find_past_records(
    position: Position,
    snapshot: Snapshot,
    truncations: Truncations,
    may_be_compacted: Callable[[str], bool],
) -> PastData:
    """Look for the records before a position. A topic is known by its id."""
    known_topics = [
        name
        for name, topic in position.topics.items()
        if name in snapshot.topics and snapshot.topics[name].id == topic.id
    ]
    truncated = {name for name, _ in truncations}

    def describe_losses() -> Iterator[str]:
        """Yield a clause for each topic that may lack records."""
        for name, topic in sorted(position.topics.items()):
            if not any(topic.offsets):
                continue
            if name not in known_topics:
                yield f"no longer reads the topic {name} that it has read"
            elif expired := sum(part.earliest for part in snapshot.topics[name].partitions):
                yield f"lacks {expired:,} expired record(s) of topic {name}"
            elif name in truncated or _is_truncated(topic, snapshot.topics[name]):
                yield f"lacks records of topic {name}, which was truncated"
            elif may_be_compacted(name):
                yield f"may lack records of the compacted topic {name}"

    return PastData(
        loss=next(describe_losses(), ""),
        recognised=len(known_topics),
        doubtful=0,
        # Nothing shows whether another topic is a replica of the one that was read.
        may_have_more=True,
        records=sum(sum(topic.offsets) for topic in position.topics.values()),
    )


def _is_truncated(position: TopicPosition, topic: TopicSnapshot) -> bool:
    """Tell whether a partition ends before its position, as after an unclean leader election."""
    ends = zip(position.offsets, topic.partitions, strict=False)
    return any(partition.latest < offset for offset, partition in ends)
