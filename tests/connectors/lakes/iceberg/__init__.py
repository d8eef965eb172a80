"""Tests of connectors.lakes.iceberg."""
