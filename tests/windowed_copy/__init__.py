"""Tests of `windowed copy`."""
