"""Tests of `file_sink.publishing`."""
