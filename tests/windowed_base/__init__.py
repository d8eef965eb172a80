"""Tests of windowed_base."""
