"""Tests of `connectors.files.planning`."""
