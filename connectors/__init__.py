"""The inputs, with one package for each source, and the sink for Kafka."""

import logging

# This comes first. Its error explains an unusable pyarrow, or names a user's own `windowlog`.
from windowlog import _numpy_check  # noqa: F401

# isort: split
from connectors.files import FileInput
from connectors.kafka import KafkaInput, KafkaSink
from connectors.lake import DeltaInput, IcebergInput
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
