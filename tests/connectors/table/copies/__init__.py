"""Tests of connectors.table.copies."""
