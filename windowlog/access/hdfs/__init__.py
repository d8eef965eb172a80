"""Keeps released import paths working."""
