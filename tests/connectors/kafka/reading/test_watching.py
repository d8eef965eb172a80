"""The brokers wake an idle run, and a small window is fetched only once."""

from __future__ import annotations

import threading

import pytest
from kafka import KafkaAdminClient

from connectors.kafka.cluster import ranges
from connectors.kafka.reading import readers as read
from connectors.kafka.reading import sampling, watching
from tests.connectors.kafka.broker import SOON_S, begin, numbered, until
from tests.connectors.kafka.inputs import expected, running, values
from tests.connectors.kafka.pipelines import KafkaWorld
from windowed import forever


def calls_of(monkeypatch, module, name):
    calls, original = [], getattr(module, name)
    monkeypatch.setattr(module, name, lambda *given: calls.append(given) or original(*given))
    return calls


def watch(run):
    woken = threading.Event()
    run.input.bounds()
    assert run.input.watch(woken.set)
    return woken


@pytest.fixture
def stays_asleep(monkeypatch):
    """Tell whether several more fetches expire without a wake-up."""
    monkeypatch.setattr(watching, "WAIT_MS", 10)
    requests = calls_of(monkeypatch, watching, "_request")

    def check(woken):
        requests.clear()
        until(lambda: len(requests) >= 3 or woken.is_set())
        return not woken.is_set()

    return check


def test_an_idle_run_gets_records_without_polling(broker, monkeypatch):
    monkeypatch.setattr("windowed.engine.polling.Pauses.after_poll", lambda *_, **__: 3600)
    monkeypatch.setattr(watching, "POLL_AFTER_FAILURE_S", 0)
    requests = calls_of(monkeypatch, watching, "_request")
    topic = broker.create(2)
    world = KafkaWorld(broker, topic)
    run = world.pipeline().start(None, until=forever())
    try:
        for number in range(2):
            ends = {topic: {0: number, 1: 0}}
            until(lambda ends=ends: any(request[0] == ends for request in requests))
            broker.send(topic, b"%d" % number, partition=number)
        until(lambda: run.progress.records == 2)
    finally:
        run.stop()
        run.wait()
    assert world.values() == [b"0", b"1"]


def test_a_record_between_the_poll_and_the_pause_wakes_the_run(broker):
    topic, woken = broker.create(), threading.Event()
    with running(broker, topic) as run:
        run.input.bounds()
        broker.send(topic, b"a")
        run.input.watch(woken.set)
        assert woken.wait(SOON_S)


def test_a_transaction_wakes_the_run_only_when_it_ends(broker, stays_asleep):
    topic = broker.create()
    with running(broker, topic) as run, broker.transactions() as producer:
        begin(producer, topic, b"a")
        woken = watch(run)
        assert stays_asleep(woken)
        producer.commit_transaction()
        assert woken.wait(SOON_S)


def test_records_after_stop_at_do_not_wake_the_run(broker, stays_asleep):
    topic = broker.create(2)
    with running(broker, topic, stop_at={topic: {0: 0, 1: 1}}) as run:
        woken = watch(run)
        broker.send(topic, b"a")
        assert stays_asleep(woken)
        broker.send(topic, b"b", partition=1)
        assert woken.wait(SOON_S)


def test_the_run_polls_for_a_while_after_a_failed_fetch(broker, stays_asleep, monkeypatch):
    monkeypatch.setattr(watching, "POLL_AFTER_FAILURE_S", 3600)
    deleted, kept = broker.create(), broker.create()
    with running(broker, deleted, kept) as run:
        woken = watch(run)
        broker.delete(deleted)
        assert woken.wait(SOON_S)
        assert not run.input.watch(woken.set)
        monkeypatch.setattr(watching, "POLL_AFTER_FAILURE_S", 0)
        woken = watch(run)
        assert stays_asleep(woken)
        broker.send(kept, b"a")
        assert woken.wait(SOON_S)


def test_pauses_share_one_fetch_and_closing_ends_it(broker, monkeypatch):
    waits = calls_of(monkeypatch, watching.Watcher, "_wait")
    topic, before = broker.create(), set(threading.enumerate())
    with running(broker, topic) as run:
        for _ in range(3):
            watch(run)
        until(lambda: waits)
    assert len(waits) == 1
    assert set(threading.enumerate()) <= before


def test_a_poll_requests_only_the_metadata_and_three_offsets(broker, monkeypatch):
    with running(broker, broker.create(2)) as run:
        sent = calls_of(monkeypatch, run.input._connection.admin._manager, "send")
        snapshot = run.input.bounds().detail
        kinds = [type(request).__name__ for request, *_ in sent]
    assert kinds == ["MetadataRequest", *["ListOffsetsRequest"] * 3]
    assert snapshot.cluster == broker.admin.describe_cluster()["cluster_id"]


def test_a_poll_works_with_one_request_at_a_time(broker):
    topic = broker.create()
    broker.send(topic, b"a")
    with running(broker, topic, client={"max_in_flight_requests_per_connection": 1}) as run:
        assert [run.plan().records, run.plan().records] == [1, 1]


def test_transactions_that_end_are_not_looked_up_at_each_poll(broker, monkeypatch):
    monkeypatch.setattr("connectors.kafka.cluster.client.TRANSACTIONS_EVERY_S", 3600)
    lookups, topic = calls_of(monkeypatch, KafkaAdminClient, "describe_producers"), broker.create()
    with running(broker, topic) as run, broker.transactions() as producer:
        for polls, total in ((1, 1), (1, 1), (2, 2)):
            begin(producer, topic, b"a")
            for _ in range(polls):
                run.input.bounds()
            assert len(lookups) == total
            producer.commit_transaction()
            broker.settle(topic)


def test_a_small_window_is_fetched_once(broker, monkeypatch):
    topic = broker.create()
    broker.send(topic, *numbered(300))
    fetches = [calls_of(monkeypatch, module, "fetch_ranges") for module in (ranges, sampling)]
    with running(broker, topic) as run:
        plan = run.plan()
        assert run.input.read(plan, ()).to_pylist() == expected(broker, topic, 0, 300)
    assert plan.bytes == sum(map(len, numbered(300)))
    assert sum(map(len, fetches)) == 1


def test_rows_fetched_for_one_plan_are_not_used_for_another(broker):
    topic = broker.create()
    with running(broker, topic) as run:
        broker.send(topic, *numbered(200))
        shorter = run.plan()
        broker.send(topic, b"later")
        assert run.plan().records == 201
        assert values(run.input.read(shorter, ()).to_pylist()) == numbered(200)


def test_large_records_are_sampled_after_one_attempt_to_fetch_them_all(broker, monkeypatch):
    monkeypatch.setattr(read, "WHOLE_BYTES_MAX", 1000)
    attempts = calls_of(monkeypatch, read, "within")
    topic = broker.create()
    broker.send(topic, *[b"x" * 50] * 200)
    with running(broker, topic) as run:
        assert [run.plan().bytes, run.plan().bytes] == [10_000, 10_000]
    assert len(attempts) == 1
