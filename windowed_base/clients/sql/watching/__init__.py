"""Keeps every connection to a database server from waiting for ever."""
