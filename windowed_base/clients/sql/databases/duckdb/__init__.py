"""The catalog and the types of DuckDB."""
