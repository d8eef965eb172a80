"""Tests of `file_sink.writing`."""
