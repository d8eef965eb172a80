"""Keeps a released import path working."""

from windowed_base.contracts import *  # noqa: F403
