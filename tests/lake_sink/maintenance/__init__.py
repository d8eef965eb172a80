"""Tests of lake_sink.maintenance."""
