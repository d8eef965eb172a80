"""The inputs, with one package for each source, and the sink for Kafka."""

import logging
from typing import TYPE_CHECKING

from windowed_base.packages import offer_on_demand

# If this finds a user's own `windowlog`, Python's error names that file.
from windowlog import KitError as _KitError  # noqa: F401

if TYPE_CHECKING:
    from .cursor import CursorInput
    from .files import FileInput
    from .kafka import KafkaInput, KafkaSink
    from .lakes import DeltaInput, IcebergInput
    from .rabbit import RabbitInput
    from .table import ChangeInput, TableInput, find_tables
else:
    __getattr__, __dir__ = offer_on_demand(
        globals(),
        {
            "connectors.cursor": ["CursorInput"],
            "connectors.files": ["FileInput"],
            "connectors.kafka": ["KafkaInput", "KafkaSink"],
            "connectors.lakes": ["DeltaInput", "IcebergInput"],
            "connectors.rabbit": ["RabbitInput"],
            "connectors.table": ["ChangeInput", "TableInput", "find_tables"],
        },
    )


__all__ = [
    "ChangeInput",
    "CursorInput",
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
