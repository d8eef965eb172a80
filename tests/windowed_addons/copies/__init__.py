"""Tests of windowed_addons.copies."""
