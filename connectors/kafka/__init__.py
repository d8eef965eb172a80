"""Kafka topics as an input and as a sink. See kafka.md and kafka_sink.md in docs/connectors."""

from connectors.kafka.input import KafkaInput
from connectors.kafka.sink import KafkaSink

__all__ = ["KafkaInput", "KafkaSink"]
