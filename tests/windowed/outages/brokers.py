"""The rows for Kafka, the schema registry and RabbitMQ."""

import json
from contextlib import ExitStack, closing
from functools import partial

from tests.connectors.kafka.broker import Broker
from tests.connectors.kafka.registries import Confluent, LoopbackRegistry, record
from tests.connectors.kafka.sinks import Target

_JSON = "value='json', schema='id bigint', flatten=True"


def _enter(world, resource):
    stack = ExitStack()
    world.request.addfinalizer(stack.close)
    return stack.enter_context(resource)


def _broker(world):
    return _enter(world, closing(Broker(world.fixture("kafka").bootstrap)))


def _through_proxy(world, topic):
    """Return the arguments of an input or a sink, for the listener that advertises the proxy."""
    listeners = world.fixture("listeners")
    _, _, server_port = world.fixture("kafka").address("FAR").rpartition(":")
    port = world.proxy(int(server_port), listeners.far_port)
    return f"'127.0.0.1:{port}', {topic!r}, client={listeners.client('FAR', 'PLAIN')!r}"


def _body(world, number):
    return (json.dumps({"id": number}) + world.padding).encode()


def _kafka_input(world):
    broker = _broker(world)
    topic = broker.create()
    place = _through_proxy(world, topic)
    world.source = f"connectors.KafkaInput({place}, group_id={topic!r}, {_JSON})"
    world.pads = True
    world.send = lambda ids: broker.send(topic, *(_body(world, one) for one in ids))


def _kafka_sink(producer, world):
    target = Target(_broker(world), producer)
    options = f"value='json', producer={producer!r}, ledger_prefix={target.prefix!r}"
    world.sink = f"connectors.KafkaSink({_through_proxy(world, target.topic)}, {options})"
    world.stored = lambda: [json.loads(value)["id"] for value in target.values()]


def _registry(world):
    broker = _broker(world)
    topic = broker.create()
    registry = _enter(world, LoopbackRegistry())
    producer = _enter(world, Confluent(registry.url))
    url = f"http://127.0.0.1:{world.proxy(registry.server_port)}"
    options = f"value='avro', schema_registry={url!r}, flatten=True"
    world.source = f"connectors.KafkaInput({broker.bootstrap!r}, {topic!r}, {options})"

    def send(ids):
        """Only a new schema makes the job ask the registry."""
        schema = record(id="long") | {"doc": f"From {ids[0]} on.{world.padding}"}
        broker.send(topic, *(producer.encode(topic, schema, {"id": number}) for number in ids))

    world.pads = True
    world.send = send


def _rabbit(world):
    broker = world.fixture("rabbitmq")
    queue = broker.create_queue("classic")
    # The broker keeps a silent connection's messages until it has missed its heartbeats.
    url = broker.url.replace(f":{broker.port}/", f":{world.proxy(broker.port)}/") + "?heartbeat=2"
    world.source = f"connectors.RabbitInput({url!r}, queue={queue!r}, {_JSON})"
    world.pads = True
    world.send = lambda ids: broker.publish(queue, [(str(one), _body(world, one)) for one in ids])


ROWS = {
    "kafka-input": _kafka_input,
    "kafka-sink": partial(_kafka_sink, "confluent-kafka"),
    "kafka-python-sink": partial(_kafka_sink, "kafka-python"),
    "kafka-registry": _registry,
    "rabbitmq-input": _rabbit,
}
