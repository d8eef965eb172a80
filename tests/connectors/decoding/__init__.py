"""Tests of `connectors.decoding`."""
