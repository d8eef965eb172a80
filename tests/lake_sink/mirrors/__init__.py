"""Tests of lake_sink.mirrors."""
