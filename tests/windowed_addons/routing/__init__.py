"""Tests of `windowed_addons.routing`."""
