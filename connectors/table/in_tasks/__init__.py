"""Reads a large full load from PostgreSQL in the tasks of a cluster."""
