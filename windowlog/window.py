"""Keeps a released import path working."""

from windowed_base.model.window import *  # noqa: F403
