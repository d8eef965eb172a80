"""Tests of windowed_base.retries."""
