"""Talks to a schema registry, for reading and writing Avro."""
