"""The rows for Kafka, the schema registry and RabbitMQ."""

ROWS = {}
