"""RabbitInput, which reads a queue of RabbitMQ. See docs/connectors/rabbitmq.md."""

from connectors.rabbit.errors import (
    DeliveryLimit,
    IdReused,
    IdsChanged,
    QueueNotSafe,
    TimestampLost,
)
from connectors.rabbit.input import RabbitInput
from connectors.rabbit.messages import Message

__all__ = [
    "DeliveryLimit",
    "IdReused",
    "IdsChanged",
    "Message",
    "QueueNotSafe",
    "RabbitInput",
    "TimestampLost",
]
