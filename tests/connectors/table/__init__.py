"""Tests of TableInput, on real databases."""
