"""The rows for buckets, HDFS and the lakes."""

ROWS = {}
