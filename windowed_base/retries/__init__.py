"""Repeating a request, and waiting for a server in a way that can be stopped."""
