"""Leaders and the coordinator are killed during windows, in a cluster with three replicas."""

import os
import signal
import time
from contextlib import ExitStack
from functools import partial

import pytest

from tests.kill import pause_gear, plain_gear
from tests.kill.check import Checker
from tests.kill.clerk import Clerk
from tests.kill.second_broker import another_broker
from tests.kill.tally import Tally
from tests.kill.topic import Cluster
from tests.kill.topic_variant import PRODUCERS, TopicVariant
from tests.kill.world import World
from tests.machine import need_java
from windowed.testing.services import KafkaService
from windowed.testing.services.daemon import free_port

pytestmark = [
    pytest.mark.soak,
    pytest.mark.kill,
    pytest.mark.filterwarnings("ignore:.*multi-threaded.*fork:DeprecationWarning"),
]
# It has one partition here, whose leader coordinates all transactions.
TRANSACTIONS = "__transaction_state"
ROUNDS = (
    "target's leader killed: some records sent",
    "ledger's leader killed: before commit",
    "coordinator killed: during commit",
)
REPLICATED = {
    "offsets.topic.replication.factor": "3",
    "transaction.state.log.replication.factor": "3",
    "transaction.state.log.min.isr": "2",
    "min.insync.replicas": "2",
    # On a busy machine, a shorter session would also end for brokers that are alive.
    "broker.session.timeout.ms": "4000",
}


def _controller(folder):
    """Return a node that is only a controller, so that any broker can be killed."""
    address = f"127.0.0.1:{free_port()}"
    only_controller = {
        "process.roles": "controller",
        "controller.quorum.voters": f"1@{address}",
        "listeners": f"CONTROLLER://{address}",
        "advertised.listeners": f"CONTROLLER://{address}",
    }
    return KafkaService(folder, more=REPLICATED | only_controller)


@pytest.fixture(scope="module")
def three(tmp_path_factory):
    """A clerk, and the brokers by node id."""
    need_java()
    ports = {node: free_port() for node in (2, 3, 4)}
    with ExitStack() as stack:
        first = stack.enter_context(_controller(tmp_path_factory.mktemp("three")))
        brokers = {
            node: stack.enter_context(another_broker(first, node, port)).broker
            for node, port in ports.items()
        }
        bootstrap = ",".join(f"127.0.0.1:{port}" for port in ports.values())
        yield stack.enter_context(Clerk(bootstrap)), brokers


def _kill_leader(clerk, brokers, topic, world, child):
    """The driver must finish on the two brokers that are left."""
    for name in (world.variant.topic, world.variant.ledger, TRANSACTIONS):
        while any(len(each["in_sync"]) < 3 for each in clerk.ask("replicas", topic=name)):
            time.sleep(0.2)
    leader = clerk.ask("replicas", topic=topic)[0]["leader"]
    brokers[leader].kill()
    try:
        os.kill(child, signal.SIGCONT)
        assert not plain_gear.was_killed(child)
        while clerk.ask("replicas", topic=topic)[0]["leader"] == leader:
            time.sleep(0.2)
    finally:
        brokers[leader].start()


@pytest.mark.parametrize("producer", PRODUCERS)
def test_each_record_arrives_once_while_leaders_change(tmp_path, three, producer):
    clerk, brokers = three
    variant = TopicVariant.on(Cluster(clerk), producer, replicas=3)
    world = World(tmp_path / "world", plain_gear.new_rng(3), variant)
    kill = partial(_kill_leader, clerk, brokers)
    troubles = {
        "target's leader killed": partial(kill, variant.topic),
        "ledger's leader killed": partial(kill, variant.ledger),
        "coordinator killed": partial(kill, TRANSACTIONS),
    }
    world.produce(lines=5)
    plain_gear.drain(world)
    checker, tally = Checker(world), Tally()
    for at in ROUNDS:
        pause_gear.one_round(world, checker, tally, at, troubles)
    assert not tally.never(ROUNDS)
