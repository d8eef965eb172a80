"""Keeps a released import path working."""

from connectors.lakes import *  # noqa: F403
from connectors.lakes import __all__ as __all__
