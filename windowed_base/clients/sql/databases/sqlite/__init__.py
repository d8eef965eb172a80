"""The catalog and the types of SQLite."""
