"""Tests of lake_sink.jobs."""
