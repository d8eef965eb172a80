"""Tests of how the pieces of a window become its frame."""
