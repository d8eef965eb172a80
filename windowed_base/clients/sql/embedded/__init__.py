"""Opens DuckDB and SQLite, which run inside the process."""
