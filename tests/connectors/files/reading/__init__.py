"""Tests of `connectors.files.reading`."""
