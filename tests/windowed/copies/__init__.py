"""Tests of windowed.copies."""
