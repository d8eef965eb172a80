"""Tests of windowed_base.contracts."""
