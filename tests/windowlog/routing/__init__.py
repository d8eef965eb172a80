"""Tests of `windowlog.routing`."""
