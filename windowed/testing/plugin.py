"""The fixtures under their earlier module name, for `-p` and `pytest_plugins`."""

from pytest_windowed import windowed_duckdb, windowed_log, windowed_spark

__all__ = ["windowed_duckdb", "windowed_log", "windowed_spark"]
