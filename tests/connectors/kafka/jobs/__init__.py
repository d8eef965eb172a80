"""Tests of connectors.kafka.jobs."""
