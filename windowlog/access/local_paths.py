"""Keeps a released import path working."""

from windowed_base.clients.local_paths import *  # noqa: F403
