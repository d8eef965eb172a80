"""Tests of FileInput."""
