"""Tests of connectors.lakes."""
