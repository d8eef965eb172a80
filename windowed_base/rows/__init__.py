"""Rows and their types: schemas, conversions, write modes, and tables of any size."""
