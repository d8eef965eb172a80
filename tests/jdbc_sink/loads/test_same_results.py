"""Generated windows have the same effect through the driver and through tasks in any order."""

import random
import re
import warnings
from contextlib import closing
from dataclasses import replace

import pyarrow
import pytest

from jdbc_sink import accumulate, append, overwrite, sql, upsert
from jdbc_sink.loads import staging_table_tasks
from tests.jdbc_sink.loads.world import Driver, Tasks, words
from tests.servers import ask
from windowed import Protection
from windowed.testing.sink_story import frame
from windowed_base.messages.errors import KitError

# A staging table has a column `place` of its own.
SCHEMA = pyarrow.schema({"word": "string", "n": "int64", "place": "float64"})
# Each mode, and whether its table has a unique key.
MODES = {
    "append": (append(), False),
    "append_unique": (append(), True),
    "ignore": (append(on_conflict="ignore"), True),
    "upsert": (upsert("word"), True),
    "upsert_ordered": (upsert("word", order_by="n"), True),
    "accumulate": (accumulate("word", add="n", max="place"), True),
    "overwrite": (overwrite(), False),
    "overwrite_groups": (overwrite(by="word"), False),
    "sql": (sql("INSERT INTO words (word, n, place) SELECT word, n, place FROM {rows}"), False),
}
FAULTS = {
    "none": lambda _: {},
    "overflow": lambda number: {"n": 2**40 + number},
    "constraint": lambda number: {"n": -number},
    "length": lambda number: {"word": f"too long {number}"},
    "rounding": lambda number: {"place": number + 0.123},
}


def generate_window(rng):
    """Return partitions with one kind of fault, for tasks that run in any order and maybe twice."""
    kind, fault = rng.choice(list(FAULTS.items()))
    # A repeated key would be a second fault, which COPY finds later than INSERT does.
    key_count = 10_000 if kind == "constraint" else 20

    def generate_row():
        row = {
            "word": f"w{rng.randrange(key_count)}",
            "n": rng.randint(1, 9),
            "place": rng.randrange(9),
        }
        return row | (fault(rng.randint(1, 99)) if rng.random() < 0.2 else {})

    partitions = [[generate_row() for _ in range(rng.randrange(6))] for _ in range(4)]
    tasks = [[], [], []]
    for number in range(len(partitions)):
        rng.choice(tasks).append(number)
    tables = [pyarrow.Table.from_pylist(rows, SCHEMA) for rows in partitions]
    return Tasks(*tables, tasks=tasks, attempts=rng.randint(1, 2))


def write_windows(url, windows, is_unique, **options):
    """Return all that a user could see of these windows, with rows in the order of their ids."""
    ask(url, "DROP TABLE IF EXISTS words, rejected, window_ledger")
    columns = f"word VARCHAR(5) {'UNIQUE' * is_unique}, n INTEGER CHECK (n > 0), place DECIMAL(5,1)"
    ask(url, f"CREATE TABLE words (id SERIAL, {columns})")
    driver = Driver(url, **options)
    seen = []
    with closing(driver.sink), warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        window = driver.story.window()
        for rows in windows:
            try:
                driver.hold(rows, window)
                seen.append(driver.sink.held_counts())
                window = driver.story.window()
            except KitError as error:
                seen.append(
                    (type(error), without_group(without_statement(str(error)), options["mode"]))
                )
                driver.sink.abandon(window)
            # SQL leaves the order of groups to the server.
            order = "word" if options["mode"].name == "accumulate" else "id"
            seen.append(ask(url, f"SELECT word, n, place FROM words ORDER BY {order}"))
    if "dead_letters" in options:
        letters = ask(url, "SELECT r.row, reason FROM rejected r")
        seen += [(row, without_statement(reason)) for row, reason in letters]
    return seen + [str(warning.message) for warning in caught]


def without_group(message, mode):
    """Remove which of several faulty groups the server's plan has met first."""
    message = re.sub(r"for the key word='\w+'", "", message)
    return re.sub(r"contains \(.*?\)", "", message) if mode.name == "accumulate" else message


def without_statement(message):
    """Remove where a bulk load failed, and the ids that failed statements have used up."""
    return re.sub(
        r"\.? CONTEXT: COPY words, line \d+(, column \w+)?|(?<=contains \()\d+|\.", "", message
    )


@pytest.mark.sample(6)
@pytest.mark.parametrize("name", MODES)
@pytest.mark.parametrize("max_rejects", [0, 4])
def test_tasks_and_driver_give_the_same_result(server_url, monkeypatch, name, max_rejects):
    rng = random.Random(f"{name} {max_rejects}")
    monkeypatch.setattr(staging_table_tasks, "PIECE_BYTES", rng.choice([60, 10**6]))
    monkeypatch.setattr(staging_table_tasks, "shipped", lambda function: function)  # for speed
    mode, is_unique = MODES[name]
    options = {"mode": mode}
    if max_rejects and name != "sql":
        options |= {"dead_letters": "rejected", "max_rejects": max_rejects}
    windows = [generate_window(rng) for _ in range(4)]
    expected = write_windows(server_url, windows, is_unique, load="driver", **options)
    assert write_windows(server_url, windows, is_unique, load="executors", **options) == expected
    assert all(rows.ways == ["driver", "executors"] for rows in windows)


@pytest.mark.parametrize("load", ["driver", "executors"])
def test_a_protected_overwrite_knows_its_own_groups(postgresql_url, start, load):
    driver = start(postgresql_url, load=load, mode=overwrite(by="word"))
    driver.sink.open(replace(driver.sink._opened().context, protection=Protection()))
    driver.hold(Tasks(frame(("a", 1), ("b", 2)), frame(("a", 3))))
    (target,) = driver.sink.survey_targets()
    assert sorted(target.claim.counts.values()) == [1, 2]
    driver.hold(Tasks(frame(("a", 4))))
    assert words(postgresql_url) == [("a", 4), ("b", 2)]
