"""Clients of databases, HDFS and buckets that several packages share."""
