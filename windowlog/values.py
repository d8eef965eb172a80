"""Keeps a released import path working."""

from windowed_base.model.values import *  # noqa: F403
