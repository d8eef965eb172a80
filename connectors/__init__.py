"""The inputs, with one package for each source, and the sink for Kafka."""

import logging

import windowlog  # noqa: F401 (first, because it explains a pyarrow that cannot be imported)
from connectors.files import FileInput
from connectors.kafka import KafkaInput, KafkaSink
from connectors.rabbit import RabbitInput
from connectors.table import ChangeInput, TableInput, find_tables

__all__ = [
    "ChangeInput",
    "FileInput",
    "KafkaInput",
    "KafkaSink",
    "RabbitInput",
    "TableInput",
    "find_tables",
]

logging.getLogger(__name__).addHandler(logging.NullHandler())
