"""Feed a running program: `python -m benchmarks.wordcount.arrivals NAME SMALL MANY IDLE_S`.

The files in the folder SMALL arrive one by one, and each is timed until a query finds its rows.
Then those in MANY arrive together, and the idle program's CPU time is measured. Only one process
can open a DuckDB file, so the feeder is a thread in the program's process.
"""

from __future__ import annotations

import json
import os
import random
import sys
import threading
import time
import traceback
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import duckdb

from benchmarks.harness import cpu
from benchmarks.harness.by_hand import TABLE
from benchmarks.wordcount.programs import DATABASE, FOLLOWERS, INBOX

REPORT = Path("arrivals.json")
# Random pauses keep arrivals from falling into step with a program's polling.
PAUSE_MAX_S = 0.3
# Each query takes CPU time from the program, so only timed files are looked for often.
_TIMED_POLL_S, _UNTIMED_POLL_S = 0.005, 0.5
# This only catches a program that never delivers a file.
_WAIT_MAX_S = 600


def _wait_for(reader: duckdb.DuckDBPyConnection, files: list[Path], poll_s: float) -> None:
    """Return once the table has the name of each file, which is its last word."""
    names = ", ".join(f"'{path.name}'" for path in files)
    query = f"SELECT count(*) FROM {TABLE} WHERE word IN ({names})"
    deadline_s = time.monotonic() + _WAIT_MAX_S
    while time.monotonic() < deadline_s:
        with suppress(duckdb.CatalogException):  # The program has not created the table yet.
            if reader.execute(query).fetchall() == [(len(files),)]:
                return
        time.sleep(poll_s)
    raise TimeoutError(f"Files of {files[0].parent} are not in the table after {_WAIT_MAX_S} s.")


def _deliver(reader: duckdb.DuckDBPyConnection, files: list[Path], poll_s: float) -> float:
    """Move the files into the watched folder, and return the seconds until they are counted."""
    start_s = time.perf_counter()
    for path in files:
        path.rename(INBOX / path.name)
    _wait_for(reader, files, poll_s)
    return time.perf_counter() - start_s


def _feed(reader: duckdb.DuckDBPyConnection, small: Path, many: Path, idle_s: float) -> None:
    chance, arrivals_s = random.Random(0), []
    for path in sorted(small.iterdir()):
        time.sleep(chance.uniform(0, PAUSE_MAX_S))
        arrivals_s.append(_deliver(reader, [path], _TIMED_POLL_S))
    _deliver(reader, sorted(many.iterdir()), _UNTIMED_POLL_S)
    time.sleep(idle_s / 2)  # The JVM goes on compiling for some seconds after its last job.
    before, start_s = cpu.spent(), time.process_time()
    time.sleep(idle_s)
    python_s = time.process_time() - start_s  # `spent` would count its own search of /proc.
    used = replace(cpu.spent().since(before), python_s=python_s)
    shares = {"idle": used.all_s / idle_s, "idle_jvm": used.jvm_s / idle_s}
    REPORT.write_text(json.dumps({"arrivals_s": arrivals_s, **shares}))


def main(name: str, small: str, many: str, idle_s: str) -> None:
    """Run the program on the main thread, as a user does, until the feeder ends the process."""
    INBOX.mkdir()
    reader = duckdb.connect(DATABASE)

    def feed_and_exit() -> None:
        try:
            _feed(reader, Path(small), Path(many), float(idle_s))
        except Exception:  # noqa: BLE001 (the program would otherwise run forever)
            traceback.print_exc()
            os._exit(1)
        os._exit(0)

    threading.Thread(target=feed_and_exit, daemon=True).start()
    FOLLOWERS[name](str(INBOX), follow=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
