"""Access to databases, HDFS and Spark that several packages share."""
