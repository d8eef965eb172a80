"""Tests of `jdbc_sink.databases`."""
