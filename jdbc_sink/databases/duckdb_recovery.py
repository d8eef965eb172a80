"""Keeps imports working from before this module moved to `windowlog.access`."""

from windowlog.access.duckdb_recovery import Block, Doublewrite, sync_folder

__all__ = ["Block", "Doublewrite", "sync_folder"]
