"""RabbitInput, which reads a queue of RabbitMQ. See docs/rabbitmq.md."""

from connectors.rabbit.input import RabbitInput
from connectors.rabbit.messages import Message

__all__ = ["Message", "RabbitInput"]
