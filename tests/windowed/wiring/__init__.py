"""Tests of windowed.wiring."""
