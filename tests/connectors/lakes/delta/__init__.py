"""Tests of connectors.lakes.delta."""
