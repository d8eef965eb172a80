"""Tests of `jdbc_sink.target`."""
