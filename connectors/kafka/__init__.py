"""Kafka topics as an input, planned by offsets. See docs/kafka.md."""

from connectors.kafka.input import KafkaInput

__all__ = ["KafkaInput"]
