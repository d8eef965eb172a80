"""Tests of windowed_base.messages."""
