"""Tests of jdbc_sink.ledgers."""
