"""The driver's file operations in local folders, on HDFS and in buckets."""
