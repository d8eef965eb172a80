"""The CPU that a million more rows cost the driver and the executors, against an earlier commit.

Each path runs on a small and a large source. The difference leaves out what any run costs.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path

from benchmarks.cluster.application import QUICK_COMPILER, Application, Usage
from benchmarks.cluster.orders import Orders
from benchmarks.cluster.servers import Servers
from benchmarks.cluster.sources import FORMATS, Source, Sources
from benchmarks.cluster.targets import checked_target
from benchmarks.harness.command import Options, alone
from benchmarks.harness.progress import noting_failure, say
from benchmarks.harness.result import Figure, Grid, Result
from benchmarks.harness.versions import AGAINST, NOW, RELEASE_0_4, prepare_kits

# These cover each kind of source and each target.
PATHS = (
    "csv-s3:files",
    "json-s3-inferred:files",
    "parquet-s3-inferred:delta",
    "csv-inferred:iceberg",
    "topic:postgresql",
    "topic-inferred:files",
    "table:files",
    "csv:postgresql-upsert",
    "parquet:delta-upsert",
    "parquet:iceberg-upsert",
)
_SOURCES = (
    *(kind + end for kind in FORMATS for end in ("", "-inferred", "-s3", "-s3-inferred")),
    *("topic", "topic-inferred", "table", "table-cursor"),
)
_TARGETS = (
    *("files", "topic"),
    *(kind + end for kind in ("postgresql", "delta", "iceberg") for end in ("", "-upsert")),
)
_SLOTS = 2
_NOTE_BYTES = 96
_FILE_ROWS = 200_000
_CPU_SHARE_MAX = 0.1
_FETCHED_SHARE_MAX = 0.05


@dataclass(frozen=True, slots=True)
class Sizes:
    """The amount of work. `OPTIONS` describes each field."""

    rows: int
    more_rows: int
    paths: Sequence[str] = PATHS
    against: str = RELEASE_0_4


@dataclass(frozen=True, slots=True)
class Cost:
    """The CPU seconds for a million more rows, and the share of a bucket that each side fetched."""

    driver_s: float
    executors_s: float
    fetched: tuple[float, float] | None = None


OPTIONS: Options = {
    "rows": "how many orders the small source has; they must make a large window",
    "more_rows": "how many more orders the large source has",
    "paths": {
        "nargs": "+",
        "choices": [f"{source}:{target}" for source in _SOURCES for target in _TARGETS],
        "metavar": "SOURCE:TARGET",
        "help": f"sources: {', '.join(_SOURCES)}; targets: {', '.join(_TARGETS)}",
    },
    "against": AGAINST,
}
FULL = Sizes(rows=400_000, more_rows=1_000_000)
QUICK = Sizes(rows=400_000, more_rows=400_000, paths=PATHS[:1])


def measure(sizes: Sizes, folder: Path) -> Result:
    """Let the two versions take turns at each path, each with its own driver and executor."""
    kits = prepare_kits(sizes.against, folder)
    orders = [Orders(rows, _NOTE_BYTES) for rows in (sizes.rows, sizes.rows + sizes.more_rows)]
    costs: dict[tuple[str, str], Cost] = {}
    failures: list[str] = []
    with Servers(folder, _SLOTS) as servers:
        sides = {}
        for number, (version, kit) in enumerate(kits.items()):
            side = Application(servers.cluster, folder / f"driver-{number}", _SLOTS, kit=kit)
            sides[version] = servers.enter_context(closing(side))
        sources = Sources(servers, dict.fromkeys(FORMATS, _FILE_ROWS))
        for path in sizes.paths:
            source, target = path.split(":")
            for version, side in sides.items():
                with noting_failure(label := f"{path}, {version}", failures):
                    small, large = (sources.filled(source, one) for one in orders)
                    costs[path, version] = _find_cost(label, side, small, large, target, servers)
            for figure in _figures(path, costs, sizes.against):
                say(f"{figure.name}: {figure.value:.3f}")
    return summarize(sizes, costs, failures)


def _find_cost(
    label: str, side: Application, small: Source, large: Source, target_name: str, servers: Servers
) -> Cost:
    def run(source: Source) -> Usage:
        if source.bucket_bytes:
            servers.relay.watch(side.pid)
        with checked_target(target_name, source, servers) as target:
            return side.run(source, target)

    run(small)  # This loads the code of the path.
    # What is left of warming up then counts as a cost of the added rows, and cannot hide one.
    more = run(large)
    fetched = None
    if large.bucket_bytes:
        by_driver, by_tasks = map(servers.relay.received_bytes, (side.pid, None))
        fetched = by_driver / large.bucket_bytes, by_tasks / large.bucket_bytes
    fewer = run(small)
    millions = (large.orders.rows - small.orders.rows) / 1e6
    say(
        f"{label}: CPU of the driver {fewer.driver_cpu_s:.2f} and {more.driver_cpu_s:.2f} s,"
        f" of the executors {fewer.executors_cpu_s:.2f} and {more.executors_cpu_s:.2f} s;"
        f" windows: {fewer.windows} and {more.windows}"
    )
    return Cost(
        driver_s=(more.driver_cpu_s - fewer.driver_cpu_s) / millions,
        executors_s=(more.executors_cpu_s - fewer.executors_cpu_s) / millions,
        fetched=fetched,
    )


def _figures(path: str, costs: Mapping[tuple[str, str], Cost], against: str) -> Iterator[Figure]:
    now = costs.get((path, NOW))
    before = costs.get((path, against))
    if now and before and (total_s := before.driver_s + before.executors_s) > 0:
        share = now.driver_s / total_s
        is_serial = path.startswith("table-cursor:") or path.endswith(":topic")
        # A share far below zero means that the small run took another way, which proves nothing.
        limit = None if is_serial or share < -_CPU_SHARE_MAX else _CPU_SHARE_MAX
        yield Figure(f"{path}: driver against all CPU at {against}", share, "x", limit)
    if now and now.fetched:
        name = f"{path}: driver's bytes against the bucket's"
        yield Figure(name, now.fetched[0], "x", _FETCHED_SHARE_MAX)


def summarize(
    sizes: Sizes, costs: Mapping[tuple[str, str], Cost], failures: Sequence[str]
) -> Result:
    """Build the tables and targets from the costs by path and version."""
    columns = ("", "version", "driver", "executors")
    seconds = [(*key, cost.driver_s, cost.executors_s) for key, cost in costs.items()]
    fetched = [(*key, *cost.fetched) for key, cost in costs.items() if cost.fetched]
    grids = [
        Grid("CPU seconds for a million more rows", columns, seconds),
        Grid("bytes fetched, against the bucket's", columns, fetched),
    ]
    return Result(
        "driver_cpu",
        "How much of a large window's work is left to the driver of a cluster?",
        [figure for path in sizes.paths for figure in _figures(path, costs, sizes.against)],
        [grid for grid in grids if grid.rows],
        [
            f"The sources have {sizes.rows:,} and {sizes.rows + sizes.more_rows:,} orders.",
            "The transform filters and hashes. An upsert finds every second key in its table.",
            "A cursor and KafkaSink work in the driver, so they have no target.",
            QUICK_COMPILER,
        ],
        failures=failures,
    )


if __name__ == "__main__":
    alone(measure, full=FULL, quick=QUICK, options=OPTIONS)
