"""Keeps a released import path working."""

from connectors.lakes import *  # noqa: F403
