"""Keeps a released import path working."""

from windowed_base.model.wiring import *  # noqa: F403
