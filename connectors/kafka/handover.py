"""Warns if a copy continues from a consumer group's offsets, but not in that consumer's table.

The copy then commits its own position to the group. So the warning spells out the offsets at which
it began, from which another copy can still continue the right table.
"""

from __future__ import annotations

from collections.abc import Mapping

from windowed_base.messages.caller import words
from windowed_base.messages.errors import warn
from windowed_base.model.templates import plain_name
from windowed_base.model.wiring import TargetColumns

from .errors import EarlierRowsMissing

_CATALOG_SCHEMA_AND_TABLE = 3


def warn_of_new_table(
    input_name: str, group: str, topic: str, offsets: Mapping[int, int], target: TargetColumns
) -> None:
    """Warn if the target is known to have no rows. `offsets` are where the topic is read from."""
    if not target.is_typed or target.filled:
        return
    table = _name_confluent_table(topic)
    start = {topic: dict(offsets)}
    if words().has_flags:
        # A topic's name has no character that a shell would expand.
        flags = f'--table {table} --name after-{plain_name(topic)} -s "start={start}"'
        continuing = f"copy this topic alone with {flags}, and change any --log"
        reloading = "-s start=earliest --start-over"
    else:
        continuing = f"run a new pipeline for this topic with table={table!r} and start={start}"
        reloading = "start='earliest' and start over"
    text = (
        f"Input {input_name}: topic {topic} is read from the offsets of group {group}, but its"
        " target table is missing or empty, and will lack the earlier records. By default,"
        f" Confluent's JDBC sink would have written them to table {table}, and Debezium's to"
        f" {topic.replace('.', '_')}. The group's offsets move on with this {words().pipeline}, so"
        f" to continue such a table, {continuing}. To fill the new table with the whole topic,"
        f" pass {reloading}."
    )
    warn(EarlierRowsMissing(text))


def _name_confluent_table(topic: str) -> str:
    """That sink reads a topic as SCHEMA.TABLE or CATALOG.SCHEMA.TABLE, and cuts a longer name."""
    parts = topic.split(".")
    return ".".join(parts[1:] if len(parts) == _CATALOG_SCHEMA_AND_TABLE else parts[:2])
