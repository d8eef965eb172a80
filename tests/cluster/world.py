"""Input with known content, independent readers of the output, and a wait for events."""

import json
import time
import zipfile
from collections import Counter
from pathlib import Path

import duckdb

from tests.servers import ask

ROOT = Path(__file__).parents[2]
KIT = (
    "windowed_base",
    "windowed_addons",
    "windowlog",
    "connectors",
    "jdbc_sink",
    "file_sink",
    "lake_sink",
    "windowed",
    "windowed_copy",
)
HANG_S = 600
# These are more than 1 MiB, so FileInput leaves them to the executors.
MANY_LINES = 12_000


def write_lines(path, count=MANY_LINES):
    """Write distinct lines of about 100 bytes, and return them."""
    lines = [f"{path.stem} n{n // 100} n{n % 100} {'padding' * 13}" for n in range(count)]
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text("".join(f"{line}\n" for line in lines))
    return lines


def zipped(path, packages):
    """Pack source files as a wheel does, without entries for folders."""
    with zipfile.ZipFile(path, "w") as archive:
        for package in packages:
            for file in (ROOT / package).rglob("*.py"):
                archive.write(file, file.relative_to(ROOT))
    return str(path)


def values_in_table(url, table):
    return Counter(value for (value,) in ask(url, f"SELECT value FROM {table}"))


def values_in_json(folder):
    lines = (line for file in folder.rglob("part-*") for line in file.read_text().splitlines())
    return Counter(json.loads(line)["value"] for line in lines)


def words_in_table(url):
    return Counter(dict(ask(url, "SELECT word, count FROM word_counts")))


def words_in_parquet(folder):
    query = "SELECT word, sum(count) FROM read_parquet(?) GROUP BY word"
    with duckdb.connect() as connection:
        return Counter(dict(connection.execute(query, [f"{folder}/window_id=*/part-*"]).fetchall()))


def staging_tables(url):
    query = "SELECT tablename FROM pg_tables WHERE tablename ~ '^windowed_stage_'"
    return [name for (name,) in ask(url, query)]


def wait_for(condition, check=lambda: None):
    """Return the condition's first true result. `check` raises if there can be none."""
    limit = time.monotonic() + HANG_S
    while not (result := condition()):
        check()
        assert time.monotonic() < limit, "The awaited event did not happen."
        time.sleep(0.1)
    return result
