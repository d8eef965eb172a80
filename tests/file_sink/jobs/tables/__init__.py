"""Tests of `once` for files."""
