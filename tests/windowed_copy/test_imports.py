"""An ordinary copy never imports pandas, which would take a quarter of a short run."""

import json
import os
import subprocess
import sys
from itertools import product
from pathlib import Path

import pyarrow.csv
import pyarrow.parquet
import pytest

ROOT = Path(__file__).parents[2]
CSV = """id,customer,amount,day,at,is_paid,note
1,north,9.50,2026-01-02,2026-01-02 03:04:05,true,
2,south,12.25,2026-01-03,2026-01-02 03:04:05.123,false,"a, b"
"""
RECORDS = [
    {"id": 1, "amount": 9.5, "day": "2026-01-02", "at": "2026-01-02T03:04:05Z", "note": None},
    {"id": 2, "amount": 12.25, "day": "2026-01-03", "at": "2026-01-03T03:04:05Z", "note": "x"},
]
FORMATS = ("csv", "jsonl", "parquet")
# One process makes all copies. It fails with the line that has imported pandas.
PROGRAM = """
import json, os, sys, traceback

class Alarm:
    def find_spec(self, name, *_):
        if name == "pandas":
            traceback.print_stack()
            os._exit(1)

sys.meta_path.insert(0, Alarm())
from windowed.commands.app import main
for words in json.loads(sys.argv[1]):
    assert main(words) == 0
"""


def _copy_all(folder, targets):
    for name in FORMATS:
        (folder / name).mkdir()
    (folder / "csv/a.csv").write_text(CSV)
    (folder / "jsonl/a.jsonl").write_text("".join(f"{json.dumps(one)}\n" for one in RECORDS))
    rows = pyarrow.csv.read_csv(folder / "csv/a.csv")
    pyarrow.parquet.write_table(rows, folder / "parquet/a.parquet")
    lines = [
        ["copy", f"{name}/", target, "--table", f"from_{name}"]
        for name, target in product(FORMATS, targets)
    ]
    assert _run_without_pandas(folder, lines).count("2 records read") == len(lines)


def _run_without_pandas(folder, lines):
    done = subprocess.run(
        [sys.executable, "-c", PROGRAM, json.dumps(lines)],
        cwd=folder,
        env=os.environ | {"PYTHONPATH": str(ROOT)},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    return done.stdout


@pytest.mark.slow
def test_no_format_imports_pandas_on_its_way_into_a_database_file(tmp_path):
    _copy_all(tmp_path, ["duckdb:///shop.duckdb", "sqlite:///shop.sqlite"])


def test_no_format_imports_pandas_on_its_way_into_postgresql(tmp_path, postgresql_url):
    _copy_all(tmp_path, [postgresql_url])


@pytest.mark.slow
def test_a_large_append_to_duckdb_does_not_import_pandas(tmp_path):
    (tmp_path / "csv").mkdir()
    (tmp_path / "csv/a.csv").write_text("id,note\n" + "".join(f"{n},x\n" for n in range(20_000)))
    words = ["copy", "csv/", "duckdb:///shop.duckdb", "--table", "notes"]
    assert "20,000 records read" in _run_without_pandas(tmp_path, [words])
