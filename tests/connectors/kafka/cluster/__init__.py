"""Tests of `connectors.kafka.cluster`."""
