"""Tests of lake_sink.cluster."""
