"""Tests of `windowed_addons.mirrors`."""
