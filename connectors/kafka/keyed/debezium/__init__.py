"""Turns the topics of Debezium into frames of changes."""
