"""Builds a window from changes and copied rows, and turns it into frames."""
