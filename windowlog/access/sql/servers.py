"""Keeps a released import path working."""

from windowed_base.clients.sql.servers import *  # noqa: F403
