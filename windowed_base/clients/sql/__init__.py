"""Connections to SQL databases: URLs, logins, rights and errors."""
