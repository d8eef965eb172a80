"""Kafka topics as an input and as a sink. See docs/connectors/kafka.md and docs/connectors/kafka_sink.md."""

from connectors.kafka.input import KafkaInput
from connectors.kafka.sink import KafkaSink

__all__ = ["KafkaInput", "KafkaSink"]
