"""What KafkaInput tells a check about its tasks."""

import pytest
from kafka.errors import KafkaError

from connectors.kafka.registry.client import RegistryError
from tests.connectors.kafka.inputs import call_without_kit, running
from tests.connectors.kafka.registries import LoopbackRegistry
from tests.proxy import Proxy

pytestmark = pytest.mark.spark


def needs_of(broker, spark, **options):
    with running(broker, broker.create(), spark=spark, **options) as run:
        return run.input.executor_needs()


@pytest.mark.parametrize("options", [{"reader": "driver"}, {"by_topic": True}])
def test_an_input_that_reads_in_the_driver_needs_nothing(broker, spark, options):
    assert needs_of(broker, spark, **options) == []


def test_executors_without_pyarrow_need_nothing_else(broker, spark, monkeypatch):
    monkeypatch.setattr("connectors.kafka.reading.executor_needs.have_pyarrow", lambda _: False)
    [needs] = needs_of(broker, spark, value="json")
    assert (needs.packages, needs.has_fallback) == (["pyarrow"], True)


@pytest.mark.parametrize(
    ("reader", "packages"), [("executors", ["pyarrow", "kafka"]), ("auto", [])]
)
def test_tasks_must_reach_the_brokers(broker, spark, monkeypatch, reader, packages):
    with Proxy(f"kafka://{broker.bootstrap}") as proxy:
        address = f"127.0.0.1:{proxy.port}"
        options = {"bootstrap_servers": address, "reader": reader}
        [needs] = needs_of(broker, spark, **options)
        assert list(needs.packages) == packages
        call_without_kit(needs.connect)
        monkeypatch.setattr("connectors.kafka.reading.executor_needs._TIMEOUT_S", 0.5)
        [needs] = needs_of(broker, spark, **options)
    with pytest.raises((KafkaError, OSError)):
        needs.connect()


def test_tasks_must_reach_the_registry(broker, spark, monkeypatch):
    with LoopbackRegistry() as registry:
        _, needs = needs_of(broker, spark, value="avro", schema_registry=registry.url)
        assert needs.packages == ["fastavro"]
        call_without_kit(needs.connect)
        monkeypatch.setattr("connectors.kafka.reading.executor_needs._TIMEOUT_S", 0.5)
        _, needs = needs_of(broker, spark, value="avro", schema_registry=registry.url)
    with pytest.raises(RegistryError):
        needs.connect()
