"""Inputs that a transform joins whole: dimensions, and other full loads."""
