"""Tests of connectors.table.mirrors."""
