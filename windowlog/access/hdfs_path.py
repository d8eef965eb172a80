"""Keeps an import working that the manual showed up to version 0.3."""

from windowed_base.clients.hdfs.paths import name_nodes

__all__ = ["name_nodes"]
