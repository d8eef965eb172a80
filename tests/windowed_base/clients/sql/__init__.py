"""Tests of windowed_base.clients.sql."""
