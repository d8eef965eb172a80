"""Keeps a released import path working."""

from .lakes import *  # noqa: F403
from .lakes import __all__ as __all__
