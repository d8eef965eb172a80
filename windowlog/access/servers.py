"""Keeps an import working that the word-count sample showed up to version 0.3."""

from windowed_base.clients.sql.servers import server_engine, server_url

__all__ = ["server_engine", "server_url"]
