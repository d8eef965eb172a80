"""Tests of `file_sink.rollups`."""
