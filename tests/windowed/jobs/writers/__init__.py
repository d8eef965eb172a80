"""Tests of windowed.jobs.writers."""
