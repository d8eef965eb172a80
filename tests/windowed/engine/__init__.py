"""Tests of `windowed.engine`."""
