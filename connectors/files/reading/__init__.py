"""Turns a window's planned byte ranges into rows, and finds their schema."""
