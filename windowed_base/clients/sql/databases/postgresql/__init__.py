"""The catalog and the types of PostgreSQL."""
