"""Tests of lake_sink.through_spark."""
