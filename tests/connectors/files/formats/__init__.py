"""Tests of `connectors.files.formats`."""
