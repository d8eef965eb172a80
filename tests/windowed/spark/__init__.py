"""Tests of `windowed.spark`."""
