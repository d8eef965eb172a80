"""Tests of connectors.table.mirrors.position."""
