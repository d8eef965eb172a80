"""Tests of windowed.model."""
