"""Write to Kafka from a child, because a process that forks drivers must have no client threads."""

from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic

from tests.kill.forks import in_child

# This only catches a hang.
WAIT_S_MAX = 120


def create_topic(bootstrap, name, partitions):
    def create():
        admin = AdminClient({"bootstrap.servers": bootstrap})
        admin.create_topics([NewTopic(name, partitions, 1)])[name].result(WAIT_S_MAX)

    in_child(create)


def send(bootstrap, records):
    """Send dicts of the arguments of `Producer.produce`, once and in order."""

    def produce():
        errors, settings = [], {"enable.idempotence": True, "batch.num.messages": 10}
        producer = Producer({"bootstrap.servers": bootstrap, **settings})
        for record in records:
            producer.produce(**record, on_delivery=lambda error, _: errors.append(error))
        assert not producer.flush(WAIT_S_MAX)
        assert not any(errors), errors

    in_child(produce)
