"""Tests of windowed_base.rows."""
