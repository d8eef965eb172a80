"""Whose data a target has, and whether a job may delete it (I11)."""
