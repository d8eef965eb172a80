"""Writers that change the source while its mirror is run and killed."""

import random
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress

import psycopg
from psycopg.errors import DeadlockDetected, SerializationFailure

from tests.connectors.table.gear import Killed, ask
from windowed import Listener

_CONFLICTS = DeadlockDetected, SerializationFailure, psycopg.IntegrityError


def check_rows(mirror, table, columns):
    """Drain the changes, compare a table whose rows may repeat, and return their number."""
    mirror.run()
    query = f"SELECT {columns} FROM {table}"
    expected = Counter(mirror.change(query))
    assert Counter(ask(mirror.target, query)) == expected
    return expected.total()


@contextmanager
def under_writers(mirror, statements, seed=0):
    """Run these statements in overlapping transactions, with a random number for {n}.

    The block gets a function that runs the mirror, and may kill it before or after a commit.
    """
    stops, choose = threading.Event(), random.Random(seed)

    def write(number):
        own = random.Random(3 * seed + number)
        with psycopg.connect(mirror.source) as connection:
            connection.execute("SET deadlock_timeout = '20ms'")
            connection.commit()
            while not stops.is_set():
                with suppress(*_CONFLICTS):
                    for statement in own.choices(statements, k=2):
                        connection.execute(statement.format(n=own.randrange(1000)))
                        stops.wait(0.03)
                connection.commit()

    def run_until_killed():
        with suppress(Killed):
            mirror.run(listeners=[_Killer(choose.randrange(2, 9))])

    with ThreadPoolExecutor() as pool:
        writers = [pool.submit(write, number) for number in range(3)]
        try:
            yield run_until_killed
        finally:
            stops.set()
    for each in writers:
        each.result()


class _Killer(Listener):
    """Ends the run at the nth of the moments around its commits."""

    def __init__(self, count):
        self.count = count

    def planned(self, *_, **__):
        self.count -= 1
        if not self.count:
            raise Killed

    held = planned
