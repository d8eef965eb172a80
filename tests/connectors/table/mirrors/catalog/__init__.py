"""Tests of connectors.table.mirrors.catalog."""
