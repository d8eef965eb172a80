"""Tests of windowed.checks."""
