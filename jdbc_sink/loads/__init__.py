"""The ways in which rows leave Spark: through the driver, a staging table or files."""
