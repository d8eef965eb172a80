"""Decides which bytes a window reads, and remembers what was read."""
