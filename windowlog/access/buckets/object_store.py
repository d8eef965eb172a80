"""Keeps a released import path working."""

from windowed_base.clients.buckets.object_store import *  # noqa: F403
from windowed_base.clients.buckets.object_store import __all__ as __all__
