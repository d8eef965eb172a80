"""Keeps a released import path working."""

from windowed_base.model.sink_place import *  # noqa: F403
