"""The window log: a durable record of what each window reads. It does not depend on Spark."""

from windowed_base.messages.errors import KitError
from windowed_base.model.window import Window
from windowlog.log import WindowLog

__all__ = ["KitError", "Window", "WindowLog"]
