"""Writes to any other database through SQLAlchemy alone."""
