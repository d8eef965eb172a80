"""Tests of windowed_addons."""
