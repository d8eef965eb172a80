"""Each window of a topic is read by the rules for JSON that it was planned with."""

from functools import partial

import pytest

from connectors import KafkaInput
from connectors.kafka.reading.columns import TopicColumns
from tests.connectors.decoding.upgrading import SCHEMA, check_upgrade


@pytest.mark.parametrize("shape", [{"flatten": True}, {"primary_key": "id"}], ids=["flat", "keyed"])
def test_an_unmarked_window_keeps_its_rejects(broker, tmp_path, capsys, shape):
    topic = broker.create()
    source = partial(KafkaInput, broker.bootstrap, topic, value="json", schema=SCHEMA, **shape)

    def send(number, record):
        broker.send(topic, record, key=b"%d" % number)

    check_upgrade(source, send, TopicColumns, tmp_path, capsys)
