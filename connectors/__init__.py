"""The inputs, with one package for each source, and the sink for Kafka."""

import logging

# This comes first. Its error explains an unusable pyarrow.
import windowed_base  # noqa: F401

# isort: split
from connectors.files import FileInput
from connectors.kafka import KafkaInput, KafkaSink
from connectors.lakes import DeltaInput, IcebergInput
from connectors.rabbit import RabbitInput
from connectors.table import ChangeInput, TableInput, find_tables

__all__ = [
    "ChangeInput",
    "DeltaInput",
    "FileInput",
    "IcebergInput",
    "KafkaInput",
    "KafkaSink",
    "RabbitInput",
    "TableInput",
    "find_tables",
]

logging.getLogger(__name__).addHandler(logging.NullHandler())
