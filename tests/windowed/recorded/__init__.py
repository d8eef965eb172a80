"""Outputs that are recorded before a sink commits them: `deterministic=False`."""
