"""A job that writes `uuid()` to PostgreSQL, files and Kafka, and is killed after one sink."""

import os
import signal
import sys

from connectors import FileInput, KafkaSink
from file_sink import FileSink
from jdbc_sink import JdbcSink
from samples.session import local_session
from windowed import Listener, Pipeline


def build(folder, database, servers, topic):
    return Pipeline(
        "tickets",
        inputs={"lines": FileInput(f"{folder}/in", format="lines")},
        transform=lambda lines: lines.selectExpr("value AS line", "uuid() AS ticket"),
        sinks={
            "database": JdbcSink(database, table="tickets"),
            "files": FileSink(f"{folder}/out"),
            "topic": KafkaSink(servers, topic=topic, value="json", ledger_prefix=topic),
        },
        log=f"{folder}/log",
        deterministic=False,
    )


class KillAfter(Listener):
    def held(self, window, sink):
        if sink == sys.argv[1]:
            os.killpg(0, signal.SIGKILL)


if __name__ == "__main__":
    assert os.getpgrp() == os.getpid(), "the job kills its process group, so it needs its own"
    build(*sys.argv[2:]).run(local_session("tickets"), listeners=[KillAfter()])
