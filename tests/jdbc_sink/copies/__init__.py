"""Tests of jdbc_sink.copies."""
