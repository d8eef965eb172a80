"""Reads topics as tables: a frame for each topic, and records with keys as changes."""
