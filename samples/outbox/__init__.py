"""Orders from a queue change the stock and fill an outbox table, which is relayed to Kafka."""
