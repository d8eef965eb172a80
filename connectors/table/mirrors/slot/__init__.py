"""Connects to the server, reads the replication slot, and parses its messages."""
