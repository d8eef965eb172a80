"""The named moments of a driver that writes to a topic."""

import random
import threading

from connectors import KafkaSink
from connectors.kafka.writing import encode
from connectors.kafka.writing.ledger import Ledger
from connectors.kafka.writing.producers import Producer
from tests.kill.moments import after, before

# A window has about ten records, and must be sent in several pieces.
_PIECE_RECORDS = 4
# About as long as a local broker takes to answer a commit.
_COMMIT_S = 0.003


def install(trap):
    """Wrap the sink of this process, which is about to die or to stand still."""
    sends = []

    def passing(moment):
        return lambda *_: trap.passed(moment)

    def sent(*_):
        trap.passed("some records sent" if sends else "ledger entry sent")
        sends.append(True)

    def committing(*_):
        trap.passed("before commit")
        threading.Timer(random.uniform(0, _COMMIT_S), trap.passed, ["during commit"]).start()

    encode.PIECE_RECORDS = _PIECE_RECORDS
    after(Ledger, "create", passing("ledger topic created"))
    after(KafkaSink, "stage", passing("staged"))
    after(Producer, "fence", passing("producer fenced"))
    after(Producer, "begin", lambda *_: sends.clear())
    after(Producer, "send", sent)
    before(Producer, "commit", committing)
    after(Producer, "commit", passing("after commit"))
