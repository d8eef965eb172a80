"""Replace a table from PostgreSQL in PostgreSQL: `windowed copy` against dlt and a pipe of COPY."""

from __future__ import annotations

import os
import resource
import subprocess
import sys
import time
import venv
from collections.abc import Mapping, Sequence
from pathlib import Path

from benchmarks.harness.command import alone
from benchmarks.harness.result import Figure, Grid, Result
from benchmarks.harness.stats import median
from benchmarks.sql.server_race import Sizes
from benchmarks.sql.servers import COLUMNS, DURABLE, TABLE, ask, create_table
from benchmarks.sql.table_input import insert_sql
from windowed.testing.services import PostgresService
from windowed.testing.services.programs import find_program

FULL = Sizes(rows=2_000_000, rounds=3)
QUICK = Sizes(rows=200_000, rounds=1)
_ROOT = Path(__file__).parents[2]
_DLT_PACKAGES = (
    "dlt[postgres,parquet,sql-database]==1.31.0",
    "connectorx",
    "adbc-driver-postgresql",
)
# A back end of sql_table, and a loader's format. dlt loads CSV with COPY, and Parquet with ADBC.
_DLT_WAYS = (("connectorx", "parquet"), ("connectorx", "csv"), ("pyarrow", "parquet"))
_DLT_JOB = """
import sys
import dlt
from dlt.sources.sql_database import sql_table

source, target, table, backend, file_format = sys.argv[1:]
rows = sql_table(source.replace(":", "+psycopg2:", 1), table, backend=backend, chunk_size=100_000)
pipeline = dlt.pipeline(
    f"{backend}_{file_format}", destination=dlt.destinations.postgres(target), dataset_name="public"
)
pipeline.run(rows, write_disposition="replace", loader_file_format=file_format)
"""
_PIPE = (
    'set -o pipefail; "$0" -X "$1" -c "COPY $3 TO STDOUT (FORMAT binary)"'
    ' | "$0" -X "$2" -1 -v ON_ERROR_STOP=1 -c "TRUNCATE $3" -c "COPY $3 FROM STDIN (FORMAT binary)"'
)
_OURS, _COPY = "windowed copy --replace", "pipe of two COPY commands"
_HASH = f"hashtextextended(ROW({', '.join(COLUMNS)})::text, 0)"
_TOTALS = f"SELECT count(*), sum({_HASH}) FROM public.{TABLE}"


def measure(sizes: Sizes, folder: Path) -> Result:
    """Run the benchmark on a temporary local server. The first run installs dlt."""
    python = _dlt_python()
    with PostgresService(folder / "postgresql") as server:
        return compare(server, sizes, folder, python)


def _dlt_python() -> Path:
    """Return the Python of an environment that has dlt, whose dependencies are not the kit's."""
    home = _ROOT / ".run" / "dlt"
    python, ready = home / "bin" / "python", home / "ready"
    if not ready.exists():
        venv.create(home, with_pip=True, symlinks=True)
        subprocess.run([python, "-m", "pip", "install", "-q", *_DLT_PACKAGES], check=True)
        ready.touch()
    return python


def compare(server: PostgresService, sizes: Sizes, folder: Path, dlt: Path | None) -> Result:
    """Time whole programs in alternating order, after a first load that creates each target."""
    ways = {f"dlt, {backend}, {kind}": (backend, kind) for backend, kind in _DLT_WAYS if dlt}
    source = server.create_database()
    targets = {name: server.create_database() for name in (_OURS, _COPY, *ways)}
    psql = find_program("psql", packages=["postgresql-client"])
    copy = "-m", "windowed", "copy", source, targets[_OURS], "--table", TABLE, "--replace"
    commands: dict[str, Sequence[str | Path]] = {
        _OURS: (sys.executable, *copy),
        _COPY: ("bash", "-c", _PIPE, psql, source, targets[_COPY], TABLE),
    }
    for name, way in ways.items():
        commands[name] = str(dlt), "-c", _DLT_JOB, source, targets[name], TABLE, *way
    create_table(targets[_COPY])
    create_table(source)
    ask(source, insert_sql(1, sizes.rows).replace("%", "%%"))
    timings: dict[str, list[tuple[float, float]]] = {name: [] for name in commands}
    for at in range(1 + sizes.rounds):
        # A side that kept its old rows would fail the comparison.
        ask(source, f"UPDATE {TABLE} SET note = 'round {at}' WHERE id = 1")
        expected = ask(source, _TOTALS)
        for name in commands if at % 2 else reversed(commands):
            ask(source, "CHECKPOINT")
            timings[name].append(_timed(name, commands[name], folder))
            assert (found := ask(targets[name], _TOTALS)) == expected, f"{name} left {found}"
    return _result(sizes, timings)


def _timed(name: str, command: Sequence[str | Path], folder: Path) -> tuple[float, float]:
    """Return a program's seconds, and its CPU seconds without the server's."""
    settings = {"RUNTIME__DLTHUB_TELEMETRY": "false", "DLT_DATA_DIR": str(folder / "dlt")}
    # pip has compiled dlt, but nobody may have compiled the kit. The first load compiles both.
    settings |= {"PYTHONDONTWRITEBYTECODE": "", "PYTHONPYCACHEPREFIX": str(folder / "compiled")}
    environment = os.environ | settings | {"PYTHONPATH": str(_ROOT)}
    before_s, start_s = _children_s(), time.perf_counter()
    done = subprocess.run(
        command, cwd=folder, env=environment, capture_output=True, text=True, check=False
    )
    if done.returncode:
        raise RuntimeError(f"{name} exited with status {done.returncode}.\n{done.stderr[-2000:]}")
    return time.perf_counter() - start_s, _children_s() - before_s


def _children_s() -> float:
    used = resource.getrusage(resource.RUSAGE_CHILDREN)
    return used.ru_utime + used.ru_stime


def _result(sizes: Sizes, timings: Mapping[str, list[tuple[float, float]]]) -> Result:
    seconds = {name: median([each[0] for each in taken[1:]]) for name, taken in timings.items()}
    rows = [
        (name, seconds[name], sizes.rows / seconds[name], taken[-1][1], taken[0][0])
        for name, taken in timings.items()
    ]
    ours_s = seconds.pop(_OURS)
    figures = [Figure("time against a pipe of COPY", ours_s / seconds.pop(_COPY), "x")]
    if seconds:
        speed = min(seconds.values()) / ours_s
        figures.insert(0, Figure("speed against dlt's fastest way", speed, "x", 1, at_least=True))
    columns = ("", "median s", "rows/s", "CPU s, program", "first run s")
    return Result(
        "replace",
        f"How fast does a command replace {sizes.rows:,} rows from PostgreSQL in PostgreSQL?",
        figures,
        [Grid("time, and CPU time of the last round", columns, rows)],
        [
            DURABLE,
            (
                "No table has an index. dlt has its default strategy, which empties the table"
                " before it loads. Each target is compared with the source after each run."
            ),
        ],
        whole=True,
    )


if __name__ == "__main__":
    alone(measure, full=FULL, quick=QUICK, options={"rows": "rows", "rounds": "measured rounds"})
