"""Keeps a released import path working."""

from windowed_base.clients.hdfs.paths import *  # noqa: F403
