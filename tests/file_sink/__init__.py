"""Tests of FileSink and FileState."""
