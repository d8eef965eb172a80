"""Keeps a released import path working."""

from windowed_base.clients.local_paths import *  # noqa: F403
from windowed_base.clients.local_paths import __all__ as __all__
