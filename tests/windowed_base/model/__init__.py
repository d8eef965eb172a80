"""Tests of windowed_base.model."""
