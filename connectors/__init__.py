"""The inputs, with one package for each source, and the sink for Kafka.

A project may have its own `connectors`, and this one is then loaded under another name. So its
modules import each other relatively, and spell out the names of their loggers.
"""

import sys
from typing import TYPE_CHECKING

from windowed_base.packages import offer_on_demand

from ._shared_name import share_name as _share_name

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

_share_name(sys.modules[__name__])
