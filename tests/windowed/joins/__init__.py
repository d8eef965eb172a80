"""Tests of windowed.joins."""
