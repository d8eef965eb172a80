"""The base classes of the parts that a `Database` holds, one for each job."""
