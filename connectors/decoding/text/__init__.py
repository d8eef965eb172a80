"""Parses columns of text in local notations, such as 1.234,56 and 24.12.2026."""
