"""Payments from Kafka into a database, without the ones that their producer has repeated."""
