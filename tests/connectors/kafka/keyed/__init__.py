"""Tests of connectors/kafka/keyed/."""
