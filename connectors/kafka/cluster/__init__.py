"""Talks to the brokers: settings, logins, offsets and fetching."""
