"""Exactly the counted files are a window's rows, and each must be whole."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pyarrow
import pyarrow.parquet
import pytest

from jdbc_sink.loads.spools import take_files
from jdbc_sink.writing.rows import Incomplete, Spool
from tests.jdbc_sink.loads.spool.tasks import MANIFEST, SCHEMA, Frame, save, table, writer


def files(folder: Path) -> list[dict[str, Any]]:
    """What the list says."""
    found: list[dict[str, Any]] = json.loads((folder / MANIFEST).read_text())
    return found


def test_a_second_attempt_that_nobody_counts_is_debris(tmp_path: Path) -> None:
    """Speculation, or a task that was lost: its file is there, whole, and not taken."""
    spool = save(Frame([[("a", 1)], [("b", 2)]]), tmp_path, SCHEMA, 1000)
    writer(tmp_path).write(iter(table([("a", 1)]).to_batches()))
    assert take_files(tmp_path, MANIFEST, SCHEMA) == spool
    assert spool.read() == table([("a", 1), ("b", 2)])
    assert spool.num_rows == 2


@pytest.mark.parametrize("damage", ["half", "gone", "fewer", "other", "list", "empty"])
def test_a_damaged_spool_is_refused(tmp_path: Path, damage: str) -> None:
    """Half a file, none, other rows, other columns, no list, no bytes."""
    save(Frame([[("a", 1), ("b", 2)]]), tmp_path, SCHEMA, 1000)
    path = tmp_path / files(tmp_path)[0]["name"]
    whole = path.read_bytes()
    if damage == "half":
        path.write_bytes(whole[: len(whole) // 2])
    elif damage == "empty":
        path.write_bytes(b"")
    elif damage == "gone":
        path.unlink()
    elif damage == "fewer":
        pyarrow.parquet.write_table(table([("a", 1)]), path)
    elif damage == "other":
        pyarrow.parquet.write_table(pyarrow.table({"word": ["a", "b"], "n": ["1", "2"]}), path)
    else:
        (tmp_path / MANIFEST).unlink()
    with pytest.raises(Incomplete):
        take_files(tmp_path, MANIFEST, SCHEMA)


def test_a_spool_without_files_has_no_rows() -> None:
    """And still its columns."""
    assert Spool((), SCHEMA).read() == SCHEMA.empty_table()
