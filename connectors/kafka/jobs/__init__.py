"""The add-on with which `once` stands for Spark's Kafka writer."""
