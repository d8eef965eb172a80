"""Keeps a pipeline's state between windows, and saves it in checkpoints."""
