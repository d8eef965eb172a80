"""Inputs, one package for each source. Each subclasses `windowlog.contracts.Input`."""

import logging

from connectors.files import FileInput
from connectors.kafka import KafkaInput

__all__ = ["FileInput", "KafkaInput"]

logging.getLogger(__name__).addHandler(logging.NullHandler())
