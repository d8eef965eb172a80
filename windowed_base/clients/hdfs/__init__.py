"""Paths on HDFS, and clients for the driver and for tasks."""
