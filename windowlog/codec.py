"""Keeps a released import path working."""

from windowed_base.model.codec import *  # noqa: F403
