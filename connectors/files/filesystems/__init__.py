"""Lists, identifies and reads files in a local folder, on HDFS or in a bucket."""
