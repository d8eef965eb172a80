"""Keeps a released import path working."""

from windowed_base.messages.errors import *  # noqa: F403
