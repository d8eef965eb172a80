"""Turns a window's offset ranges into rows."""
