"""Kills of the S3 server under a driver without Spark.

The server dies while the driver stands still at a named moment, or at a random moment while it
runs. Then it is started again. The driver must wait for it and finish, unless it is killed too.
"""

import os
import signal
import time

from tests.kill.check import Checker
from tests.kill.moments import Trap
from tests.kill.plain_gear import RANDOM, begin, drain, stands_still, was_killed
from tests.kill.tally import Tally

# Only a random kill can cut a request off, so that its outcome is unknown.
RANDOM_SHARE = 0.5
# The share of rounds in which the driver is killed during the outage.
KILL_SHARE = 0.3
OUTAGE_MAX_S = 1.0


def deck(world):
    """Return the named moments."""
    return world.moments


def run(world, rounds, say=None):
    """Make that many kills, counted only if the driver was running. Then run to the end."""
    checker, tally = Checker(world), Tally()
    while tally.kills.total() < rounds:
        one_round(world, checker, tally)
        if callable(say):
            say(tally)
    drain(world)
    tally.windows = checker.check()[0]
    checker.finished()
    return tally


def one_round(world, checker, tally, at="", *, kill_share=KILL_SHARE):
    """Produce, run, kill the server, start it again, and check."""
    rng = world.rng
    world.produce(lines=rng.randrange(100, 200))
    moment = at or (RANDOM if rng.random() < RANDOM_SHARE else tally.choose(deck(world), rng))
    child, told = begin(world, Trap(moment, tally.occurrence(moment, rng), stop=True))
    met = _still_runs(world, child, told) if moment == RANDOM else stands_still(child)
    killed = met and _outage(world, child, kill_driver=rng.random() < kill_share)
    os.close(told)
    tally.windows, newest = checker.check()
    if not killed:
        checker.finished()
    if met:
        tally.hit(moment, interrupted=newest > tally.windows)
        tally.drivers_killed += killed
    else:
        tally.missed(moment)


def _still_runs(world, child, told):
    """Wait until a random time after its first window. Return False if it has ended by then."""
    os.read(told, 1)
    time.sleep(world.rng.uniform(0, world.delay_max_s))
    ended, status = os.waitpid(child, os.WNOHANG)
    assert status == 0, f"the driver ended by itself: {status}"
    return not ended


def _outage(world, child, *, kill_driver):
    """Return True if the driver was killed, and False if it ran to its end."""
    server = world.variant.server.server
    server.kill()
    os.kill(child, signal.SIGCONT)
    time.sleep(world.rng.uniform(0, OUTAGE_MAX_S))
    if kill_driver:
        os.kill(child, signal.SIGKILL)
    server.start()
    return was_killed(child)
