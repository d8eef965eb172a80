"""Kafka topics as an input and as a sink. See kafka.md and kafka_sink.md in docs/connectors."""

from .input import KafkaInput
from .sink import KafkaSink

__all__ = ["KafkaInput", "KafkaSink"]
