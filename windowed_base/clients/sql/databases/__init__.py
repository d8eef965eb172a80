"""The catalog and the types of each database, for all connectors that read or write tables."""
