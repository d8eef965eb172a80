"""Reads a Delta table by its protocol, because deltalake has no call for the files of a commit."""
