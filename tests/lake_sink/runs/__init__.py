"""Tests of lake_sink.runs."""
