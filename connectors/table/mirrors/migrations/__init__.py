"""Detects the migrations of a table, and either follows them or schedules a new copy."""
