"""Set up the shop of job.py, send it orders, and show the result. This file needs no Spark."""

import argparse
import json
import os
import random
import uuid
import warnings

import pika
import psycopg
from kafka import KafkaAdminClient, KafkaConsumer, TopicPartition

# The extra `rabbitmq` installs pika 1, in which this class works.
warnings.filterwarnings("ignore", "BlockingConnection is deprecated")

RABBITMQ = os.environ["RABBITMQ_URL"]
DATABASE = os.environ["POSTGRESQL_URL"]
BROKERS = os.environ["KAFKA_BOOTSTRAP"]
QUEUE, TOPIC = "orders", "order_events"
TABLES = """
    CREATE TABLE IF NOT EXISTS stock (item text PRIMARY KEY, quantity bigint NOT NULL);
    INSERT INTO stock VALUES ('bolt', 1000), ('nut', 1000), ('washer', 1000) ON CONFLICT DO NOTHING;
    CREATE TABLE IF NOT EXISTS outbox (
        id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
        event_id text NOT NULL, order_id text NOT NULL, item text NOT NULL, quantity bigint NOT NULL
    )
"""


def set_up() -> None:
    """Create the queue, the tables and the topic, unless they exist."""
    with pika.BlockingConnection(pika.URLParameters(RABBITMQ)) as connection:
        connection.channel().queue_declare(QUEUE, durable=True)
    with psycopg.connect(DATABASE) as database:
        database.execute(TABLES)
    admin = KafkaAdminClient(bootstrap_servers=BROKERS)
    if TOPIC not in admin.list_topics():
        topic = {"num_partitions": 1, "replication_factor": 1}
        admin.create_topics({TOPIC: topic}, wait_for_metadata=True)
    admin.close()


def send(count: int) -> None:
    """Publish and print random orders. Every tenth is published twice, as after a timeout."""
    with pika.BlockingConnection(pika.URLParameters(RABBITMQ)) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        for number in range(count):
            order_id, item = str(uuid.uuid4()), random.choice(["bolt", "nut", "washer"])
            body = json.dumps(
                {"order_id": order_id, "item": item, "quantity": random.randint(1, 5)}
            )
            properties = pika.BasicProperties(message_id=order_id, delivery_mode=2)
            for _ in range(1 if number % 10 else 2):
                channel.basic_publish("", QUEUE, body, properties, mandatory=True)
            print(body)


def show() -> None:
    """Print the stock, and how many events are in the outbox and in the topic."""
    with psycopg.connect(DATABASE) as database:
        print("Stock:", dict(database.execute("SELECT * FROM stock ORDER BY item").fetchall()))
        print("Events in the outbox:", database.execute("SELECT id FROM outbox").rowcount)
    consumer = KafkaConsumer(bootstrap_servers=BROKERS, isolation_level="read_committed")
    partition, events = TopicPartition(TOPIC, 0), 0
    consumer.assign([partition])
    consumer.seek_to_beginning()
    end = consumer.end_offsets([partition])[partition]
    while consumer.position(partition) < end:
        events += len(consumer.poll(timeout_ms=200).get(partition, []))
    consumer.close()
    print("Events in the topic:", events)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("command", choices=["setup", "send", "show"])
    parser.add_argument("count", type=int, nargs="?", default=10, help="how many orders to send")
    arguments = parser.parse_args()
    {"setup": set_up, "send": lambda: send(arguments.count), "show": show}[arguments.command]()
