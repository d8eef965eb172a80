"""JSON behind a schema registry's header is read with `schema_registry`."""

import pytest

from tests.connectors.kafka.inputs import running
from tests.connectors.kafka.registries import LoopbackRegistry


@pytest.fixture
def registry():
    with LoopbackRegistry() as server:
        yield server


def read_pairs(rows):
    return [(row["key"], row["value"]) for row in rows]


@pytest.mark.parametrize(("value", "key"), [("json", {"id": 7}), ("avro", "seven")])
def test_each_reader_decodes_keys_and_values(broker, registry, how, value, key):
    topic = broker.create()
    framed_key = registry.frame_json(topic, key, "key")
    broker.send(topic, *[registry.frame_json(topic, {"count": 2})] * 70, key=framed_key)
    with running(
        broker, topic, key="json", value=value, schema_registry=registry.url, **how
    ) as run:
        assert read_pairs(run.window()) == [(key, {"count": 2})] * 70
