"""Knows whose rows a lake table has, before they are deleted."""
