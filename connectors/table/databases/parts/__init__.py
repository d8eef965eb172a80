"""The base classes of the parts that a `Source` holds, one for each job."""
