"""Tests of `windowed.recovery`."""
