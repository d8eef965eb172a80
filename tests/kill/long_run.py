"""Spread many kills over all inputs and sinks: `python -m tests.kill.long_run --kills 20000`.

The run is made of short parts, each with a seed of its own. Finished parts are appended to a file,
so the run can be stopped and continued, and several processes can share it.
"""

import argparse
import json
import random
import subprocess
import sys
import time
from collections import Counter
from pathlib import Path

# Each command takes --rounds and --seed, makes that many kills and checks the result.
PLAIN = "tests.kill --spark-rounds 0"
PARTS = {
    "sqlite": f"{PLAIN} --database sqlite",
    "duckdb": f"{PLAIN} --database duckdb",
    "state": f"{PLAIN} --database sqlite --state here",
    "files": f"{PLAIN} --sink files --layout files",
    "file-windows": f"{PLAIN} --sink files --layout windows",
    "file-partitions": f"{PLAIN} --sink files --layout partitions",
    "file-rollup": f"{PLAIN} --sink files --layout rolled",
    "csv": "tests.kill.orders --on-committed move",
    "postgresql": f"{PLAIN} --database postgresql --log database",
    "mariadb": f"{PLAIN} --database mariadb --log database",
    "hdfs": f"{PLAIN} --sink files --hdfs",
    "delta-append": f"{PLAIN} --sink delta --mode append",
    "delta-accumulate": f"{PLAIN} --sink delta --mode accumulate",
    "iceberg-append": f"{PLAIN} --sink iceberg --mode append",
    "iceberg-accumulate": f"{PLAIN} --sink iceberg --mode accumulate",
    "kafka-input": f"{PLAIN} --database sqlite --input kafka",
    "kafka-sink": f"{PLAIN} --sink kafka --producer kafka-python",
    "kafka-sink-fast": f"{PLAIN} --sink kafka --producer confluent-kafka",
    "kafka-to-kafka": f"{PLAIN} --sink kafka --input kafka",
    "outbox": "tests.kill.outbox --relay-to sqlite",
    "outbox-kafka": "tests.kill.outbox --relay-to kafka",
    # These also kill and restart servers, which does not count towards --kills.
    "outbox-restarts": "tests.kill.outbox --relay-to sqlite --restarts 3",
    "outbox-quorum": "tests.kill.outbox --relay-to sqlite --restarts 3 --queue quorum",
    "s3-restarts": f"{PLAIN} --sink delta --mode append --s3-rounds 5",
}


def run_part(name, kills):
    """Return the result of one part. Its output is printed only if it fails."""
    command = f"{PARTS[name]} --rounds {kills} --seed {random.randrange(2**31)}"
    started_s = time.monotonic()
    done = subprocess.run([sys.executable, "-m", *command.split()], capture_output=True, text=True)
    if done.returncode:
        print(f"python -m {command} failed:\n{done.stdout}{done.stderr}", flush=True)
    return {
        "part": name,
        "command": command,
        "kills": kills,
        "seconds": round(time.monotonic() - started_s),
        "passed": done.returncode == 0,
        "last_line": done.stdout.strip().rpartition("\n")[2],
    }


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


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.kill.long_run", description=__doc__)
    parser.add_argument("--kills", type=int, default=20_000, help="including earlier results")
    parser.add_argument("--part-size", type=int, default=200, help="kills in each part")
    parser.add_argument("--only", nargs="+", choices=PARTS, default=list(PARTS))
    parser.add_argument("--results", type=Path, default=Path(".run/long_run.jsonl"))
    options = parser.parse_args()
    options.results.parent.mkdir(parents=True, exist_ok=True)
    options.results.touch()
    while (kills := passed(read_results(options.results), "kills")).total() < options.kills:
        name = min(options.only, key=kills.__getitem__)
        print(f"{kills.total():,} kills so far; running {name}", flush=True)
        result = run_part(name, options.part_size)
        with options.results.open("a") as file:
            print(json.dumps(result), file=file)
        if not result["passed"]:
            break
    return report(read_results(options.results))


if __name__ == "__main__":
    sys.exit(main())
