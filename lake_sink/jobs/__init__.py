"""What `once` and the test kit need to stand for Spark's lake writers."""
