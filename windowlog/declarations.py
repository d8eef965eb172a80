"""Keeps a released import path working."""

from windowed_addons.copies.declarations import *  # noqa: F403
from windowed_addons.copies.declarations import __all__ as __all__
