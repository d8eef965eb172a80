"""Checks a pipeline's arguments when it is built, and its connectors on request."""
