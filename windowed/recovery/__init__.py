"""Reads the facts at a start, and decides whether to replay, go on or refuse."""
