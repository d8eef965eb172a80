"""Writes rows to staged files, which readers do not see yet."""
