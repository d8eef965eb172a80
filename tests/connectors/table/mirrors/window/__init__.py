"""Tests of connectors.table.mirrors.window."""
