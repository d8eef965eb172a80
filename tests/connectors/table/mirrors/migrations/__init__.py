"""Tests of connectors.table.mirrors.migrations."""
