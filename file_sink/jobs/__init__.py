"""What `once` writes in place of Spark's file formats."""
