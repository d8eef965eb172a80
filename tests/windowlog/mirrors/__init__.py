"""Tests of `windowlog.mirrors`."""
