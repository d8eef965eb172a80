"""Keeps a released import path working."""

from windowed_addons.copies.declarations import *  # noqa: F403
