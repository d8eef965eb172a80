"""The window log: a durable record of what each window reads. It does not depend on Spark."""

import logging

from windowlog.errors import KitError
from windowlog.log import WindowLog
from windowlog.window import Window

__all__ = ["KitError", "Window", "WindowLog"]

logging.getLogger(__name__).addHandler(logging.NullHandler())
