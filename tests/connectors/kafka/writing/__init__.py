"""Tests of `connectors.kafka.writing`."""
