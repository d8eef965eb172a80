"""Tests of lake_sink.copies."""
