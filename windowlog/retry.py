"""Keeps a released import path working."""

from windowed_base.retries.retry import *  # noqa: F403
