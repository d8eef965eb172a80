"""Joins a table's small files, and deletes those that no version needs."""
