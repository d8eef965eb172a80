"""The state of a pipeline as Parquet files."""
