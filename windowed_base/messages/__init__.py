"""Errors, warnings and notices, and what they know of their caller."""
