"""Tests of `jdbc_sink.mirrors`."""
