"""The inputs, with one package for each source, and the sink for Kafka."""

import logging

from connectors.files import FileInput
from connectors.kafka import KafkaInput, KafkaSink

__all__ = ["FileInput", "KafkaInput", "KafkaSink"]

logging.getLogger(__name__).addHandler(logging.NullHandler())
