"""Keeps a released import path working."""

from windowed_base.clients.sql.servers import *  # noqa: F403
from windowed_base.clients.sql.servers import __all__ as __all__
