"""A nightly PySpark job, before and after `once`."""
