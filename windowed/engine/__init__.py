"""Runs a pipeline: the start, the steps of each window, triggers and signals."""
