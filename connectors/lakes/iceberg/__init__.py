"""Lists and reads the files of an Apache Iceberg table."""
