"""Trouble for a driver that writes to a topic, while it stands still at a named moment.

The broker is killed, the transaction times out, or a second driver starts. Then the first goes on.
"""

import os
import signal
import time
from contextlib import contextmanager
from dataclasses import replace

from tests.kill.check import Checker
from tests.kill.moments import Trap
from tests.kill.plain_gear import FENCED, NO_LEDGER, begin, drain, stands_still, was_killed
from tests.kill.tally import Tally
from tests.kill.topic_variant import IN_A_TRANSACTION, OF_A_COMMIT

TIMED_OUT = "transaction timed out"
# Long enough for the next attempt on a busy machine.
_SHORT_TIMEOUT_S = "8"


def _broker_killed(world, child):
    broker = world.variant.cluster.first.broker
    broker.kill()
    os.kill(child, signal.SIGCONT)
    broker.start()
    assert not was_killed(child)


def _timed_out(world, child):
    while world.variant.cluster.clerk.ask("transaction", name=world.variant.ledger) == "Ongoing":
        time.sleep(0.1)
    os.kill(child, signal.SIGCONT)
    code = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
    assert code in (0, NO_LEDGER), f"the driver ended with status {code}"
    # A run retries its windows, but leaves the ledger's creation to the next run.
    if code == NO_LEDGER:
        drain(world)


def _overtaken(world, child):
    """A second driver runs to the end first."""
    drain(world)
    os.kill(child, signal.SIGCONT)
    _ends_or_is_fenced(child)


def _raced(world, child):
    """A second driver gets as far as an open transaction, and then both go on."""
    with _driver(world, Trap(world.rng.choice(IN_A_TRANSACTION), 1, stop=True)) as second:
        running = [child, second] if stands_still(second) else [child]
        for each in running:
            os.kill(each, signal.SIGCONT)
        for each in running:
            _ends_or_is_fenced(each)
    drain(world)


def _ends_or_is_fenced(child):
    code = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
    assert code in (0, FENCED), f"the driver ended with status {code}"


TROUBLES = {
    "broker killed": _broker_killed,
    TIMED_OUT: _timed_out,
    "overtaken": _overtaken,
    "raced": _raced,
}


def deck(world):
    """Return each trouble with each moment at which it can happen."""
    moments = dict.fromkeys(TROUBLES, ("staged", *OF_A_COMMIT)) | {TIMED_OUT: IN_A_TRANSACTION}
    return tuple(f"{name}: {moment}" for name in TROUBLES for moment in moments[name])


def run(world, rounds, say=None):
    """Make that many troubles, counted only if the driver met them."""
    checker, tally = Checker(world), Tally()
    while tally.kills.total() < rounds:
        one_round(world, checker, tally, tally.choose(deck(world), world.rng))
        if callable(say):
            say(tally)
    return tally


def one_round(world, checker, tally, at, troubles=TROUBLES):
    """Produce, run into the trouble, and check that everything has arrived once."""
    name, _, moment = at.partition(": ")
    world.produce(lines=world.rng.randrange(60, 120))
    timeout_s = _SHORT_TIMEOUT_S if name == TIMED_OUT else "default"
    replace(world.variant, timeout_s=timeout_s).save(world.root)
    occurrence = 1 if moment == "producer fenced" else world.rng.randint(1, 2)
    with _driver(world, Trap(moment, occurrence, stop=True)) as child:
        if stands_still(child):
            troubles[name](world, child)
            tally.hit(at, interrupted=True)
        else:
            tally.missed(at)
    tally.windows = checker.check()[0]
    checker.finished()


@contextmanager
def _driver(world, trap):
    """Fork a driver, and do not leave it standing if the round fails."""
    child, told = begin(world, trap)
    try:
        yield child
    finally:
        os.close(told)
        try:
            if os.waitpid(child, os.WNOHANG) == (0, 0):
                os.kill(child, signal.SIGKILL)
                os.waitpid(child, 0)
        except ChildProcessError:
            pass  # It has ended, and was waited for.
