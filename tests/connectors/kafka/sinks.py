"""KafkaSink's topics in the tests, read by kafka-python's own consumer."""

import secrets
from itertools import count

import pyarrow

from connectors import KafkaSink
from windowed import write_once

PRODUCERS = ("kafka-python", "confluent-kafka")


class Target:
    """A new topic, with ledger names of its own."""

    def __init__(self, broker, producer, partitions=1, **configs):
        self.broker, self.producer, self.partitions = broker, producer, partitions
        self.topic = broker.create(partitions, **configs)
        self.prefix = f"w{secrets.token_hex(4)}"
        self._runs = count()

    def sink(self, servers=None, **options):
        given = {"topic": self.topic, "producer": self.producer, "ledger_prefix": self.prefix}
        return KafkaSink(servers or self.broker.bootstrap, **given | options)

    def write(self, rows, retry=None, **options):
        """Write a frame, or a dict of columns, as the next run of a batch job."""
        frame = pyarrow.table(rows) if isinstance(rows, dict) else rows
        sinks = {"out": self.sink(**options)}
        return write_once(frame, "job", run=next(self._runs), sinks=sinks, retry=retry)

    def records(self):
        """Return the committed records, partition by partition, once no transaction is open."""
        found = []
        for number in range(self.partitions):
            self.broker.settle(self.topic, number)
            end = self.broker.ends(self.topic, self.partitions)[number]
            found += self.broker.records(self.topic, 0, end, number) if end else []
        return found

    def values(self):
        return [record.value for record in self.records()]
