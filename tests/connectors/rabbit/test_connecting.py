"""Arguments, logins, TLS, and that no password is shown or stored."""

import secrets
import socket
import sys
import traceback

import pytest

from connectors import RabbitInput
from connectors.rabbit.errors import (
    PikaMissing,
    QueueMissing,
    QueueNotSafe,
    RabbitRefused,
    RabbitUnavailable,
)
from tests.connectors.rabbit.world import World, until
from windowed import Pipeline, forever
from windowed.testing import ListSink
from windowed_base.messages.errors import BadArgument, Outage
from windowlog import WindowLog

# Constructors never connect.
URL = "amqp://broker.invalid"


def told(caught):
    return "".join(traceback.format_exception(caught.value))


@pytest.mark.parametrize(
    "options",
    [
        {"queue": ""},
        {"queue": ["a", "b"]},
        {"id": "order_id"},
        {"id": None},
        {"id": "value."},
        {"keep_ids": 0},
        {"max_records_per_window": 65_536},
        {"value": "avro"},
        {"unwrap": "payload", "value": "utf8"},
        {"schema": "n int"},
        {"on_bad_record": "ignore"},
    ],
    ids=str,
)
def test_bad_arguments(options):
    with pytest.raises(BadArgument, match=f"^{next(iter(options))}="):
        RabbitInput(URL, **{"queue": "orders", **options})


@pytest.mark.parametrize(
    "url",
    [
        "http://u:{}@h",
        "u:{}@h",
        "amqp://u:{}/x@h",
        "amqp://u:1/{}@h",
        "amqp://u:{}@h:x",
        "amqp://u:{}@h,",
        "amqp://u:1,{}/x@h",
    ],
)
def test_a_bad_url_is_not_shown(url):
    word = secrets.token_hex(8)
    with pytest.raises(BadArgument, match="Percent-encode") as caught:
        RabbitInput(url.format(word), queue="orders")
    assert word not in told(caught)


@pytest.mark.parametrize("urls", [[], [URL, None], [f"{URL}/shop", f"{URL}/other"]], ids=str)
def test_a_bad_list_of_urls(urls):
    with pytest.raises(BadArgument, match=r"^url="):
        RabbitInput(urls, queue="orders")


@pytest.fixture
def dead_host():
    """An address of this test's own, at which nothing listens."""
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        yield f"127.0.0.1:{reserved.getsockname()[1]}"


def test_the_next_host_is_tried(world, dead_host):
    url, live_host = world.broker.url, f"127.0.0.1:{world.broker.port}"
    world.publish(["a"])
    world.run(url=url.replace(live_host, f"{dead_host},{live_host}"))
    world.publish(["a", "b"])
    world.run(url=[url.replace(live_host, dead_host), url])
    assert world.ids == ["a", "b"]
    with pytest.raises(RabbitUnavailable, match=f"at {dead_host}, {dead_host} is") as caught:
        world.run(url=url.replace(live_host, f"{dead_host},{dead_host}"))
    assert world.broker.password not in told(caught)


def test_a_stream_is_refused(rabbitmq):
    world = World(rabbitmq, "stream", {"x-max-age": "1D"})
    world.publish(["a"])
    with pytest.raises(RabbitRefused, match="it is a stream"):
        world.run()
    with pytest.raises(RabbitRefused, match="it is a stream"):
        World(rabbitmq, "stream").pipeline().preview(None)


@pytest.mark.parametrize(
    ("declared", "words"),
    [
        ({"durable": True, "auto_delete": True}, "when the input disconnects"),
        ({"durable": True, "arguments": {"x-expires": 90_000}}, "unused for 90 s"),
        ({}, "at a restart, because it is not durable"),
    ],
)
def test_a_queue_that_the_broker_deletes_is_reported(rabbitmq, declared, words):
    world = World(rabbitmq, queue=secrets.token_hex(6))
    with rabbitmq.channel() as channel:
        channel.queue_declare(world.queue, **declared)
    world.publish(["a"])
    if "auto_delete" in declared:
        with pytest.raises(RabbitRefused, match="would delete it after the preview"):
            world.pipeline().preview(None)
    with pytest.warns(QueueNotSafe, match=words):
        world.run()
    assert world.ids == ["a"]


def test_two_inputs_cannot_share_a_queue():
    inputs = {name: RabbitInput(URL, queue="orders") for name in "ab"}
    with pytest.raises(BadArgument, match="Both read queue orders"):
        Pipeline("p", inputs=inputs, sinks={"out": ListSink()}, log=WindowLog.in_memory())


@pytest.mark.parametrize(
    ("old", "new", "kind", "words"),
    [
        ("@", "x@", RabbitRefused, "Correct the user and the password"),
        ("%2F", "shop", RabbitRefused, "Correct the virtual host"),
        ("%2F", "%2F?heartbeats=1", BadArgument, "heartbeats"),
    ],
)
def test_a_wrong_url_is_explained(world, old, new, kind, words):
    with pytest.raises(kind, match=words) as caught:
        world.run(url=world.broker.url.replace(old, new))
    assert not caught.value.passing
    assert caught.value.outage is {"x@": Outage.LOGIN, "shop": Outage.MISSING}.get(new)
    assert world.broker.password not in told(caught)


def test_a_missing_queue_is_not_created(rabbitmq):
    for _ in range(2):
        with pytest.raises(QueueMissing, match="queue absent of virtual host / does not exist"):
            World(rabbitmq, queue="absent").run()


def test_a_deleted_queue_is_reported_and_awaited(world, caplog):
    world.publish(["a"])
    run = world.pipeline().start(None, until=forever(), progress=False)
    try:
        until(lambda: world.ids)
        with world.broker.channel() as channel:
            channel.queue_delete(world.queue)
            until(lambda: "after QueueMissing" in caplog.text)
            channel.queue_declare(world.queue, durable=True)
        world.publish(["b"])
        until(lambda: world.ids == ["a", "b"])
    finally:
        run.stop()
        run.wait()


def test_a_queue_that_is_missing_at_the_start_ends_a_service(rabbitmq):
    with pytest.raises(QueueMissing):
        World(rabbitmq, queue="absent").pipeline().run(None, until=forever(), progress=False)


def test_a_frozen_broker_times_out(world):
    world.broker.broker.pause()
    try:
        with pytest.raises(RabbitUnavailable, match="did not answer within 1 s") as caught:
            world.run(stall_timeout_s=1)
    finally:
        world.broker.broker.resume()
    assert caught.value.passing


def test_tls(world):
    broker = world.broker
    url = f"amqps://{broker.user}:{broker.password}@{broker.settings['listeners.ssl.1']}"
    world.publish(["a"])
    with pytest.raises(RabbitRefused, match="To trust a private authority"):
        world.run(url=url)
    world.run(url=f"{url}?ssl_options={{'cafile':'{broker.settings['ssl_options.cacertfile']}'}}")
    assert world.ids == ["a"]


def test_the_log_and_the_logger_get_no_password(world, tmp_path, caplog):
    caplog.set_level("INFO")
    world.publish(["a"])
    inputs = {"orders": RabbitInput(world.broker.url, queue=world.queue)}
    sinks = {"out": ListSink()}
    pipeline = Pipeline(
        "p", inputs=inputs, transform=lambda orders: orders, sinks=sinks, log=tmp_path
    )
    pipeline.run(None, progress=False)
    stored = b"".join(path.read_bytes() for path in tmp_path.rglob("*") if path.is_file())
    assert world.queue.encode() in stored
    assert world.broker.password not in f"{stored} {caplog.text} {vars(inputs['orders'])}"


def test_without_pika(world, monkeypatch):
    monkeypatch.setitem(sys.modules, "pika", None)
    with pytest.raises(PikaMissing, match=r"\[rabbitmq\]"):
        world.run()
