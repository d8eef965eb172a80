"""Tests of jdbc_sink.routing."""
