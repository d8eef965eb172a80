"""Reaches the catalog and the files of an Iceberg table."""
