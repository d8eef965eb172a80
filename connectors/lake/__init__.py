"""The inputs for Delta Lake and Apache Iceberg tables."""
