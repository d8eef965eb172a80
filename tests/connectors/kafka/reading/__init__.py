"""Tests of `connectors.kafka.reading`."""
