"""Kill `windowed copy --key id --deletes apply` at random moments, while its topic gets partitions.

Kafka's own partitioner places the updates and tombstones, so keys move. After each kill, the table
must equal a dict that has taken the records up to some point, and never an earlier point than
before. After a whole run, that point is the end.
"""

import argparse
import contextlib
import json
import sqlite3
import sys
import time
from collections import Counter

import kafka  # noqa: F401 (like the next two, imported before the forks)
import pandas  # noqa: F401
import pyarrow.acero  # noqa: F401
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewPartitions, NewTopic

from tests.kill import story
from tests.kill.command import Command
from tests.kill.forks import in_child
from tests.kill.source import Violation
from windowed.testing.services import KafkaService

KEYS, WINDOW_RECORDS = 200, 60
# Partitions are added this often in a run, or after each kill of a shorter one.
GROWTHS = 11
_YEAR_MS = 365 * 86_400_000
_WAIT_S = 60


class KeyedTopic:
    def __init__(self, root, rng, bootstrap):
        self._root, self._rng = root, rng
        self._address = {"bootstrap.servers": bootstrap, "log_level": 0}
        self._topic = f"orders-{root.name}"
        self._began_ms = int(time.time() * 1000) - 3_600_000
        self._partitions = 0
        # Each record's key and row, how many of them the table has taken, and what they leave.
        self._sent, self._taken, self._rows = [], 0, {}
        # A record with a timestamp in the future has no place in that order, so its key is its own.
        self._strays = {}
        source = f"kafka://{bootstrap}/{self._topic}"
        words = ["copy", source, "sqlite:///shop.sqlite", "--table", "orders", "--key", "id"]
        words += ["--deletes", "apply", "-s", f"max_records_per_window={WINDOW_RECORDS}"]
        self._copy = Command(root, rng, words)

    def kill(self, rounds):
        """Return the kills by when they came."""
        kills, is_killed = Counter(), False
        self._grow()
        while kills.total() < rounds:
            if not is_killed or len(self._sent) - self._taken < 3 * WINDOW_RECORDS:
                self._send()
            if self._partitions <= 1 + kills.total() * GROWTHS // rounds:
                # The backlog has records from before and after.
                self._send()
                self._grow()
                self._send()
            # A whole run measures the times.
            is_due = kills.total() > 1 and (not self._taken or self._rng.random() < 0.05)
            if is_killed := self._copy.is_killed(spared=is_due):
                kills[self._copy.phase] += 1
            self._check(finished=not is_killed)
        assert not self._copy.is_killed(spared=True)
        self._check(finished=True)
        deletes = sum(row is None for _, row in self._sent)
        print(
            f"{len(self._sent)} records with {deletes} tombstones in {self._partitions} partitions,"
            f" and {len(self._strays)} more from the future, left {len(self._read())} rows."
        )
        return kills

    # ------------------------------------------------------------------------
    # The topic. Its clients have threads, so they live in forked processes.

    def _grow(self):
        def request():
            admin = AdminClient(self._address)
            if self._partitions == 1:
                lenient = {"message.timestamp.after.max.ms": str(2 * _YEAR_MS)}
                topic = NewTopic(self._topic, 1, 1, config=lenient)
                admin.create_topics([topic])[self._topic].result()
            else:
                wanted = NewPartitions(self._topic, self._partitions)
                admin.create_partitions([wanted])[self._topic].result()
            limit_s = time.monotonic() + _WAIT_S
            while len(admin.list_topics(self._topic).topics[self._topic].partitions) < count:
                assert time.monotonic() < limit_s
                time.sleep(0.02)

        count = self._partitions = self._partitions + 1
        in_child(request)

    def _send(self):
        records = []
        for _ in range(self._rng.randint(WINDOW_RECORDS, 3 * WINDOW_RECORDS)):
            key, number = self._rng.randrange(KEYS), len(self._sent)
            row = None if self._rng.random() < 0.1 else (number, f"note {number}")
            self._sent.append((key, row))
            records.append((key, row, self._began_ms + number))
        if self._rng.random() < 0.1:
            key = -1 - len(self._strays)
            self._strays[key] = 0, "stray"
            stray = key, self._strays[key], self._began_ms + _YEAR_MS
            records.insert(self._rng.randrange(len(records)), stray)

        def request():
            errors = []
            options = {"partitioner": "murmur2_random", "enable.idempotence": True}
            options |= {"retry.backoff.ms": 10, "on_delivery": lambda e, _: errors.append(e)}
            producer = Producer(self._address | options)
            producer.list_topics(self._topic, _WAIT_S)
            for key, row, time_ms in records:
                value = row and json.dumps({"id": key, "version": row[0], "note": row[1]})
                producer.produce(self._topic, value, json.dumps({"id": key}), timestamp=time_ms)
            assert not producer.flush(_WAIT_S)
            assert all(error is None for error in errors), errors

        in_child(request)

    # ------------------------------------------------------------------------
    # The table

    def _check(self, *, finished):
        found, began = self._read(), self._taken
        strays = {key: found.pop(key) for key in list(found) if key < 0}
        while self._taken < len(self._sent) and (finished or found != self._rows):
            key, row = self._sent[self._taken]
            self._rows.pop(key, None)
            self._rows |= {key: row} if row else {}
            self._taken += 1
        if found != self._rows or (finished and strays != self._strays):
            wrong = sorted((found | strays).items() ^ (self._rows | self._strays).items())
            raise Violation(
                f"The table is not what the records leave at any point from {began} to"
                f" {self._taken}. These rows differ from the end: {wrong}"
            )

    def _read(self):
        with contextlib.closing(sqlite3.connect(self._root / "shop.sqlite")) as database:
            if not database.execute("SELECT 1 FROM sqlite_master WHERE name = 'orders'").fetchall():
                return {}
            rows = database.execute("SELECT id, version, note FROM orders").fetchall()
        found = {key: (version, note) for key, version, note in rows}
        if len(found) < len(rows):
            raise Violation(f"The table has {len(rows)} rows for {len(found)} keys.")
        return found


def build(options, stack, root, rng):
    if options.spark:
        sys.exit("A copy does not use Spark.")
    bootstrap = options.broker or stack.enter_context(KafkaService(root / "kafka")).bootstrap
    return KeyedTopic(root, rng, bootstrap)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(prog="python -m tests.kill.topics", description=__doc__)
    parser.add_argument("--broker", help="HOST:PORT of a broker to use instead of a new one")
    story.main(parser, build)
