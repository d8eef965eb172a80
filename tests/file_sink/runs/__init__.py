"""Tests of `file_sink.runs`."""
