"""Tests of connectors.table.copies.meaning."""
