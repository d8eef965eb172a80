"""Gives the columns of a new copy the types that their values mean. `step.py` is the entry."""
