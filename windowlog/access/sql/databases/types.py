"""Keeps a released import path working."""

from windowed_base.clients.sql.databases.types import *  # noqa: F403
