"""Spread 20,000 kills over all inputs and sinks: `python -m tests.kill.long_run`.

The run is made of short batches, each with a seed of its own. Finished batches are appended to a
file, so the run can be stopped and continued.
"""

import argparse
import json
import random
import signal
import subprocess
import sys
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor, as_completed
from pathlib import Path
from typing import NamedTuple


class Part(NamedTuple):
    """A command that takes --rounds and --seed, makes that many kills and checks the result.

    Slow parts get fewer kills. Batches are short, because each kill costs more as files pile up.
    """

    command: str
    kills: int
    batch: int = 100


PLAIN = "tests.kill --spark-rounds 0"
OUTBOX = "tests.kill.outbox --relay-to"
PARTS = {
    "sqlite": Part(f"{PLAIN} --database sqlite", 4000),
    "duckdb": Part(f"{PLAIN} --database duckdb", 600),
    "state": Part(f"{PLAIN} --database sqlite --state here", 1600),
    "postgresql": Part(f"{PLAIN} --database postgresql --log database", 1500, 200),
    "mariadb": Part(f"{PLAIN} --database mariadb --log database", 1200, 200),
    "csv": Part("tests.kill.orders --on-committed move", 4200, 200),
    "files": Part(f"{PLAIN} --sink files --layout files", 500),
    "file-windows": Part(f"{PLAIN} --sink files --layout windows", 500),
    "file-partitions": Part(f"{PLAIN} --sink files --layout partitions", 400),
    "file-rollup": Part(f"{PLAIN} --sink files --layout rolled", 500),
    "hdfs": Part(f"{PLAIN} --sink files --hdfs", 200),
    "delta-append": Part(f"{PLAIN} --sink delta --mode append", 200),
    "delta-accumulate": Part(f"{PLAIN} --sink delta --mode accumulate", 200),
    "iceberg-append": Part(f"{PLAIN} --sink iceberg --mode append", 300),
    "iceberg-accumulate": Part(f"{PLAIN} --sink iceberg --mode accumulate", 300),
    "kafka-input": Part(f"{PLAIN} --database sqlite --input kafka", 200),
    "kafka-sink": Part(f"{PLAIN} --sink kafka --producer kafka-python", 200),
    "kafka-sink-fast": Part(f"{PLAIN} --sink kafka --producer confluent-kafka", 300),
    "kafka-to-kafka": Part(f"{PLAIN} --sink kafka --input kafka", 300),
    "outbox": Part(f"{OUTBOX} sqlite", 1000, 200),
    "outbox-kafka": Part(f"{OUTBOX} kafka", 600, 200),
    # These also kill and restart servers, which is not counted.
    "outbox-restarts": Part(f"{OUTBOX} sqlite --restarts 3", 600, 200),
    "outbox-quorum": Part(f"{OUTBOX} sqlite --restarts 3 --queue quorum", 400, 200),
    "s3-restarts": Part(f"{PLAIN} --sink delta --mode append --s3-rounds 5", 200),
}


def run_batch(name, kills, results):
    """Append the result of one batch to a file. Its output is printed only if it fails."""
    command = f"{PARTS[name].command} --rounds {kills} --seed {random.randrange(2**31)}"
    started_s = time.monotonic()
    done = subprocess.run([sys.executable, "-m", *command.split()], capture_output=True, text=True)
    if done.returncode:
        print(f"python -m {command} failed:\n{done.stdout}{done.stderr}", flush=True)
    result = {
        "part": name,
        "command": command,
        "kills": kills,
        "seconds": round(time.monotonic() - started_s),
        "passed": done.returncode == 0,
        "last_line": done.stdout.strip().rpartition("\n")[2],
    }
    # A batch that Ctrl-C has ended has not failed.
    if done.returncode != -signal.SIGINT:
        with results.open("a") as file:
            file.write(json.dumps(result) + "\n")
    return name


def read_results(path):
    return [json.loads(line) for line in path.read_text().splitlines()]


def passed(results, measure):
    """Sum the kills or seconds of the parts that passed, by name."""
    return sum((Counter({r["part"]: r[measure]}) for r in results if r["passed"]), Counter())


def report(results):
    kills, seconds = passed(results, "kills"), passed(results, "seconds")
    for name, count in kills.items():
        print(f"{name:20} {count:7,} kills in {seconds[name]:6,} s")
    print(f"{'all':20} {kills.total():7,} kills in {seconds.total():6,} s")
    failed = [result["command"] for result in results if not result["passed"]]
    for command in failed:
        print(f"Failed: python -m {command}")
    return 1 if failed else 0


def batches_left(names, results):
    """Return the name and kills of each missing batch, in random order."""
    done = passed(results, "kills")
    batches = [
        (name, min(left, PARTS[name].batch))
        for name in names
        for left in range(PARTS[name].kills - done[name], 0, -PARTS[name].batch)
    ]
    return random.sample(batches, len(batches))


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.kill.long_run", description=__doc__)
    parser.add_argument("--jobs", type=int, default=3, help="batches at the same time")
    parser.add_argument("--only", nargs="+", choices=PARTS, default=list(PARTS))
    parser.add_argument("--results", type=Path, default=Path(".run/long_run.jsonl"))
    options = parser.parse_args()
    options.results.parent.mkdir(parents=True, exist_ok=True)
    options.results.touch()
    batches = batches_left(options.only, read_results(options.results))
    pool = ThreadPoolExecutor(options.jobs)
    try:
        running = [pool.submit(run_batch, *batch, options.results) for batch in batches]
        for number, batch in enumerate(as_completed(running), 1):
            print(f"{number} of {len(batches)} batches: {batch.result()}", flush=True)
    finally:
        pool.shutdown(cancel_futures=True)
    return report(read_results(options.results))


if __name__ == "__main__":
    sys.exit(main())
