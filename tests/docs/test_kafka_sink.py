"""The example in docs/connectors/kafka_sink.md runs."""

from contextlib import closing

import pytest

from tests.connectors.kafka.broker import Broker
from tests.connectors.kafka.sinks import Target
from tests.docs.blocks import module_of


@pytest.mark.spark
def test_large_payments_become_alerts_once(spark, kafka, tmp_path):
    with closing(Broker(kafka.bootstrap)) as broker:
        source, target = broker.create(), Target(broker, "auto")
        broker.send(source, b'{"id":1,"amount":5}', b'{"id":2,"amount":1000.10}', key=b"k")
        example = module_of("connectors/kafka_sink.md", with_opening=False)
        for _ in range(2):
            example.alerts(kafka.bootstrap, source, target.topic, tmp_path).run(
                spark, progress=False
            )
        assert [(r.key, r.value) for r in target.records()] == [
            (b"k", b'{"id":2,"amount":1000.10}')
        ]
