"""Tests of jdbc_sink.jobs."""
