"""Tests of connectors.table.mirrors.slot."""
