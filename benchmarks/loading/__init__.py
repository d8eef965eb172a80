"""The loading race: the same orders from Kafka and from files into PostgreSQL."""
