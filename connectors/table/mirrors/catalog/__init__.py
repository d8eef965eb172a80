"""Finds the tables in the catalog, checks that they can be followed, and publishes them."""
