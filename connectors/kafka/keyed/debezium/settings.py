"""Validates the arguments that go with value="debezium"."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from windowed_base.messages.errors import BadArgument
from windowed_base.rows.schema import schema_of

from ....decoding.json_values import JsonOptions
from ...cluster.settings import Formats, check_topics, checked_registry
from ...registry.client import Address
from .table import first_state


@dataclass(frozen=True, slots=True)
class Tables:
    """`topics` has each frame's topic, and `declared` the state of a topic while it is empty."""

    topics: Mapping[str, str]
    declared: Mapping[str, Any]
    options: JsonOptions
    registry: Address | None

    @property
    def names(self) -> list[str]:
        """The names of the topics."""
        return list(self.topics.values())


def checked_tables(given: Formats, *, topics: Any, pattern: Any) -> Tables:
    """Raise BadArgument for an invalid argument, and for one that Debezium's events do not need."""
    defaults = {"key": ["bytes"], "on_bad_record": ["fail"]}
    others = {
        "pattern": pattern,
        "key": given.key,
        "on_bad_record": given.on_bad_record,
        "evolve": given.evolve,
        "flatten": given.flatten,
        "metadata": given.metadata,
        "columns": given.columns,
        "unwrap": given.json.unwrap,
        "epoch_unit": given.json.epoch_unit,
        "time_zone": given.json.time_zone,
    }
    for argument, value in others.items():
        if value and value not in defaults.get(argument, ()):
            allowed = (
                "Remove it. With value='debezium', the input reads all changes of the topics in"
                " topics=, by the schemas of their records"
            )
            raise BadArgument(argument=argument, value=value, allowed=allowed)
    named = _named(topics)
    address = checked_registry(given.registry, given.registry is not None)
    declared = _declared(named, given.schema or {}, given.key_schema or {})
    return Tables(topics=named, declared=declared, options=given.json, registry=address)


def _named(topics: Any) -> dict[str, str]:
    has_names = isinstance(topics, Mapping)
    checked, _ = check_topics(list(topics.values()) if has_names else topics, None)
    named = dict(topics) if has_names else {one.rpartition(".")[2]: one for one in checked}
    if len(named) != len(checked) or not all(name and isinstance(name, str) for name in named):
        allowed = "Give each topic one name of its own, as in {'eu_orders': 'eu.public.orders'}"
        raise BadArgument(argument="topics", value=topics, allowed=allowed)
    return named


def _declared(topics: Mapping[str, str], schemas: Any, keys: Any) -> dict[str, Any]:
    are_dicts = isinstance(schemas, Mapping) and isinstance(keys, Mapping)
    if not are_dicts or not schemas.keys() == keys.keys() <= topics.keys():
        allowed = (
            "With value='debezium', schema= and key_schema= only describe empty topics. Pass both"
            f" as dicts with the same of these keys: {', '.join(topics)}"
        )
        raise BadArgument(argument="schema", value=schemas, allowed=allowed)
    found = {}
    for name in schemas:
        key, row = (
            {field["name"]: field["type"] for field in schema_of(one[name])["fields"]}
            for one in (keys, schemas)
        )
        found[topics[name]] = first_state(key | row, key)
    return found
