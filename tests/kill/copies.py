"""Kill a driver that copies numbered rows.

`topic` streams Kafka into PostgreSQL without a transform. `table` reads with TableInput.
`recorded` adds a random ticket to each of that table's rows, and writes them to three sinks.
"""

import argparse
import json
import sys
import uuid
from collections import Counter
from decimal import Decimal

import pyarrow.dataset

import jdbc_sink.sink
from connectors import KafkaInput, TableInput
from connectors.kafka.cluster import client, native, ranges
from file_sink import FileSink
from jdbc_sink import JdbcSink
from jdbc_sink.runs.tables import Tables
from tests import servers
from tests.kill import copy_job, moments, sending, story
from tests.kill.forks import in_child
from tests.kill.source import Violation
from windowed import Pipeline
from windowed.testing.services import KafkaService, PostgresService
from windowlog.recordings import Recordings

WINDOWS_AHEAD = 4


def _rows(url, columns):
    if servers.ask(url, "SELECT to_regclass('orders')") == [(None,)]:
        return []
    return servers.ask(url, f"SELECT {columns} FROM orders ORDER BY id")


def _compare(found, expected):
    if found != expected:
        lost, surplus = Counter(expected) - Counter(found), Counter(found) - Counter(expected)
        raise Violation(f"Lost: {list(lost)[:10]}. Surplus: {list(surplus)[:10]}.")


class TopicCopy(story.Story):
    moments = (
        *story.OF_THE_LOG,
        "fetched natively",
        "batch appended",
        "verified",
        "ledger advanced",
        "after commit",
    )
    window_records = 1200
    delay_max_s = 0.2

    def __init__(self, root, rng, url, bootstrap, *, spark=False):
        super().__init__(root, rng, spark=spark)
        self.url, self._bootstrap, self._topic = url, bootstrap, uuid.uuid4().hex
        self._sent = self._held = 0
        sending.create_topic(bootstrap, self._topic, 1)

    def install(self, trap):
        copy_job.WINDOW_RECORDS = self.window_records
        # With these limits, a small window takes the path of a large one.
        client.PARTITION_FETCH_BYTES_MAX = 2**15
        ranges.BATCH_RECORDS = ranges._NATIVE_RECORDS_MIN = self.window_records // 6
        jdbc_sink.sink.BATCHES_FROM_BYTES = 0
        if self.rng.random() < 0.3:
            sys.modules["confluent_kafka"] = None
        moments.after(native, "_columns", lambda *_: trap.passed("fetched natively"))
        moments.after(Tables, "append", lambda *_: trap.passed("batch appended"))
        moments.after(KafkaInput, "verify", lambda *_: trap.passed("verified"))

    def pipeline(self):
        return copy_job.build(self.root, self.url, self._bootstrap, self._topic)

    def produce(self):
        new = range(self._sent, self._held + WINDOWS_AHEAD * self.window_records)
        values = (json.dumps({"id": n, "amount": n / 4, "note": f"note {n:030}"}) for n in new)
        sending.send(self._bootstrap, ({"topic": self._topic, "value": one} for one in values))
        self._sent = new.stop

    def check(self, *, finished):
        """The new rows are the next whole windows. They are then deleted, to keep checks short."""
        found = _rows(self.url, "id, amount, note")
        end = self._sent if finished else self._held + len(found) - len(found) % self.window_records
        _compare(found, [(n, Decimal(n) / 4, f"note {n:030}") for n in range(self._held, end)])
        if found:
            delete = "WITH gone AS (DELETE FROM orders WHERE id < %s RETURNING 1)"
            _compare(
                servers.ask(self.url, f"{delete} SELECT count(*) FROM gone", [end]), [(len(found),)]
            )
        self._held = end


class TableCopy(story.Story):
    moments = (*story.OF_THE_LOG, "rows recorded", "staged", *moments.OF_A_DATABASE)
    window_records = 10

    def __init__(self, root, rng, server, *, spark=False):
        super().__init__(root, rng, spark=spark)
        self._source, self.url = server.create_database(), server.create_database()
        self._sent = self._held = 0
        servers.ask(self._source, "CREATE TABLE orders (id bigserial PRIMARY KEY)")

    def install(self, trap):
        moments.after(Recordings, "write", lambda *_: trap.passed("rows recorded"))

    def pipeline(self, **more):
        orders = TableInput(
            self._source, table="orders", cursor="id", max_records_per_window=self.window_records
        )
        parts = {"inputs": {"orders": orders}, "sinks": {"a": JdbcSink(self.url, table="orders")}}
        return Pipeline("orders", log=self.root / "state", **parts | more)

    def produce(self):
        count = max(1, self._held + WINDOWS_AHEAD * self.window_records - self._sent)
        servers.ask(self._source, f"INSERT INTO orders SELECT FROM generate_series(1, {count})")
        self._sent += count

    def check(self, *, finished):
        found = _rows(self.url, "id")
        self._held = self._sent if finished else max(self._held, len(found))
        _compare(found, [(n + 1,) for n in range(self._held)])


class Tickets(TableCopy):
    moments = (*TableCopy.moments, "decided", "files held")

    def __init__(self, root, rng, server, *, spark=False):
        super().__init__(root, rng, server, spark=spark)
        self._last, self._tickets = server.create_database(), []

    def install(self, trap):
        super().install(trap)
        moments.after(Recordings, "decide", lambda *_: trap.passed("decided"))
        moments.after(FileSink, "hold", lambda *_: trap.passed("files held"))

    def pipeline(self):
        sinks = {
            "a": JdbcSink(self.url, table="orders"),
            "b": FileSink(self.root / "out"),
            "c": JdbcSink(self._last, table="orders"),
        }
        return super().pipeline(sinks=sinks, transform=self._with_tickets, deterministic=False)

    def _with_tickets(self, orders):
        if self.spark:
            return orders.selectExpr("id", "uuid() AS ticket")
        tickets = pyarrow.array([uuid.uuid4().hex for _ in orders["id"]], pyarrow.string())
        return orders.append_column("ticket", tickets)

    def check(self, *, finished):
        """The first ticket that any sink has shown for a row is its ticket in all, for good."""
        super().check(finished=finished)
        files = sorted(map(tuple, in_child(self._files)))
        for found in (_rows(self.url, "id, ticket"), files, _rows(self._last, "id, ticket")):
            self._tickets += found[len(self._tickets) :]
            _compare(found, self._tickets if finished else self._tickets[: len(found)])
        if finished:
            _compare([row[0] for row in self._tickets], list(range(1, self._sent + 1)))

    def _files(self):
        folder = self.root / "out"
        rows = pyarrow.dataset.dataset(folder).to_table().to_pylist() if folder.exists() else []
        return [(row["id"], row["ticket"]) for row in rows]


def build(options, stack, root, rng):
    server = stack.enter_context(PostgresService(settings=servers.QUICK_POSTGRESQL))
    if options.story == "topic":
        bootstrap = stack.enter_context(KafkaService()).bootstrap
        return TopicCopy(root, rng, server.create_database(), bootstrap, spark=options.spark)
    kind = TableCopy if options.story == "table" else Tickets
    return kind(root, rng, server, spark=options.spark)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(prog="python -m tests.kill.copies", description=__doc__)
    parser.add_argument("story", choices=["topic", "table", "recorded"])
    story.main(parser, build)
