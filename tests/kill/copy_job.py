"""A copy of a topic of JSON into PostgreSQL, which is killed after the nth call of a method."""

import os
import pkgutil
import re
import signal
import sys
from itertools import count

from connectors import KafkaInput
from jdbc_sink import JdbcSink
from tests.kill.moments import after
from windowed import Pipeline, local_session

WINDOW_RECORDS = 30_000


def build(folder, database, servers, topic, transform=None):
    source = KafkaInput(
        servers,
        topic,
        value="json",
        schema="id bigint not null, amount decimal(12,2), note string",
        flatten=True,
        metadata=["partition", "offset"],
        max_records_per_window=WINDOW_RECORDS,
    )
    sinks = {"orders": JdbcSink(database, table="orders")}
    return Pipeline(
        "orders", inputs={"orders": source}, transform=transform, sinks=sinks, log=f"{folder}/log"
    )


if __name__ == "__main__":
    assert os.getpgrp() == os.getpid(), "the job kills its process group, so it needs its own"
    how, method, nth, *arguments = sys.argv[1:]
    kind, name = re.split(r"[.:](?=\w+$)", method)
    calls = count(1)

    def kill(*_):
        if next(calls) == int(nth):
            os.killpg(0, signal.SIGKILL)

    after(pkgutil.resolve_name(kind), name, kill)
    if how == "kafka-python":
        sys.modules["confluent_kafka"] = None
    if how == "spark":
        build(*arguments, lambda orders: orders.where("id >= 0")).run(local_session())
    else:
        build(*arguments).run()
