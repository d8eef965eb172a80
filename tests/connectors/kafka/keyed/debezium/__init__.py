"""KafkaInput(value="debezium"), on events that the real Debezium writes."""
