"""A pipeline that gives each number a random ticket, in two SQLite tables."""

import sqlite3
from contextlib import closing
from pathlib import Path
from uuid import uuid4

import pyarrow

from connectors import FileInput
from jdbc_sink import JdbcSink
from windowed import Listener, Pipeline
from windowed.testing import Crash


def tickets(rows):
    return rows.append_column("ticket", pyarrow.array([uuid4().hex for _ in range(len(rows))]))


def build(folder, transform=tickets, sinks=("a", "b"), **options):
    return Pipeline(
        "shop",
        inputs={"rows": FileInput(f"{folder}/in", format="csv", schema="n bigint", quiet_s=0)},
        transform=transform,
        sinks={name: JdbcSink(f"sqlite:///{folder}/{name}.db", table="out") for name in sinks},
        log=f"{folder}/log",
        locator=locator(folder),
        **{"deterministic": False} | options,
    )


def locator(folder):
    return f"{__name__}:build({str(folder)!r})"


def arrive(folder, *numbers):
    Path(folder, "in").mkdir(exist_ok=True)
    path = Path(folder, "in", f"{numbers[0]}.csv")
    path.write_text("n\n" + "".join(f"{n}\n" for n in numbers))
    return path


def ask(folder, sink, statement="SELECT n, ticket FROM out ORDER BY n"):
    with closing(sqlite3.connect(f"{folder}/{sink}.db")) as connection, connection:
        return connection.execute(statement).fetchall()


class DiesAfter(Listener):
    """Ends the run as soon as this sink has committed."""

    def __init__(self, sink):
        self.sink = sink

    def held(self, window, sink):
        if sink == self.sink:
            raise Crash


def never(rows):
    raise AssertionError("a decided window is not computed again")
