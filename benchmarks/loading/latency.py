"""The time from sending a record to seeing its row, while records arrive at a steady rate."""

from __future__ import annotations

import threading
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

import psycopg
from confluent_kafka import Producer

from benchmarks.harness.cpu import own_seconds
from benchmarks.harness.stats import median, percentile
from benchmarks.harness.versions import ROOT
from benchmarks.loading.job import TABLE, Job
from benchmarks.loading.orders import encoded
from benchmarks.loading.process import START_MAX_S, Program, started
from benchmarks.queues.kafka_topic import PARTITIONS, empty
from windowed.testing.services import PostgresService

RECORDS_A_SECOND = 1000
# A request for each single record would keep the broker busy on the cores that are measured.
RECORDS_AT_ONCE = 5
LOOK_EVERY_S = 0.002
_INDEX = f"CREATE INDEX ON {TABLE} (id)"
# The server waits for new rows, which costs less than a query from Python at each look.
# Each statement in the function sees what was committed before it. A plan that was made for the
# empty table would read all of it each time.
_NEW_ROWS = f"""
CREATE FUNCTION new_rows(low bigint, known bigint) RETURNS bigint[]
LANGUAGE plpgsql SET enable_seqscan = off SET plan_cache_mode = force_generic_plan AS $$
BEGIN
    FOR look IN 1..100 LOOP
        PERFORM pg_sleep({LOOK_EVERY_S});
        EXIT WHEN (SELECT count(*) FROM {TABLE} WHERE id >= low) > known;
    END LOOP;
    RETURN ARRAY(SELECT id FROM {TABLE} WHERE id >= low);
END $$
"""


@dataclass(frozen=True, slots=True)
class Latency:
    """`own_percent` is the share of a core that sending and looking took, without the broker."""

    p50_ms: float
    p99_ms: float
    own_percent: float


def latency(
    name: str,
    broker: str,
    server: PostgresService,
    folder: Path,
    *,
    warm_up_s: int,
    timed_s: int,
    kit: Path = ROOT,
) -> Latency:
    """Feed a program that follows a new topic. The warm-up begins when its first row is visible."""
    rows = (warm_up_s + timed_s) * RECORDS_A_SECOND
    job = Job("json", empty(broker).name, rows, broker, follow=True)
    values = encoded(job.format, 0, rows).to_pylist()
    with (
        started(name, job, server, folder, _INDEX, kit=kit) as program,
        ThreadPoolExecutor(1) as pool,
    ):
        ready, over = threading.Event(), threading.Event()
        feeding = pool.submit(_feed, job, values, ready, over)
        try:
            seen_s, own_percent = _observe(program, ready)
        finally:
            over.set()
            ready.set()
        sent_s = feeding.result()
    timed = range(warm_up_s * RECORDS_A_SECOND, rows)
    taken_ms = [(seen_s[one] - sent_s[one]) * 1000 for one in timed]
    return Latency(median(taken_ms), percentile(taken_ms, 99), own_percent)


def _feed(
    job: Job, values: list[bytes], ready: threading.Event, over: threading.Event
) -> list[float]:
    """Send by the clock, however far behind the program is, and return when each was sent."""
    # With one request in flight, a broker that is short of CPU gets larger batches, and keeps up.
    settings = {"linger.ms": 1, "max.in.flight": 1, "socket.nagle.disable": True}
    producer = Producer({"bootstrap.servers": job.broker, **settings})
    sent_s: list[float] = []
    start_s = 0.0
    for turn, first in enumerate(range(0, len(values), RECORDS_AT_ONCE)):
        if over.wait(start_s + first / RECORDS_A_SECOND - time.perf_counter()):
            break
        for value in values[first : first + RECORDS_AT_ONCE]:
            sent_s.append(time.perf_counter())
            producer.produce(job.place, value, None, turn % PARTITIONS)
        producer.poll(0)
        if not first:
            ready.wait()
            start_s = time.perf_counter()
    producer.flush(START_MAX_S)
    return sent_s


def _observe(program: Program, ready: threading.Event) -> tuple[dict[int, float], float]:
    """Return when a query on another connection first returned each id, and `own_percent`."""
    seen_s: dict[int, float] = {}
    missing, news_s = 0, time.perf_counter()
    start_s = start_cpu_s = 0.0
    with psycopg.connect(program.job.database, autocommit=True) as connection:
        connection.execute(_NEW_ROWS)
        cursor = connection.cursor(binary=True)

        def cpu_s() -> float:
            return time.process_time() + own_seconds(connection.info.backend_pid)

        while missing < program.job.rows:
            # Spark commits each partition by itself, so ids above a missing one may be visible.
            [(ids,)] = cursor.execute("SELECT new_rows(%s, %s)", (missing, len(seen_s) - missing))
            now_s = time.perf_counter()
            if new := [one for one in ids if one not in seen_s]:
                seen_s.update(dict.fromkeys(new, news_s := now_s))
                while missing in seen_s:
                    missing += 1
            if seen_s and not ready.is_set():
                start_s, start_cpu_s = now_s, cpu_s()
                ready.set()
            program.check_running()
            if now_s - news_s > START_MAX_S:
                raise RuntimeError(f"Order {missing} did not arrive within {START_MAX_S:.0f} s.")
        return seen_s, 100 * (cpu_s() - start_cpu_s) / (time.perf_counter() - start_s)
