"""Every sink gives its mode as data, and its stored identity is read as the same mode."""

import pytest

from file_sink import FileSink
from jdbc_sink import JdbcSink, accumulate, append, apply_changes, history, overwrite, upsert
from lake_sink import DeltaSink
from windowed_base.rows.stored_modes import stored_mode

MEMORY = "sqlite:///:memory:"
WHOLE = [append(), overwrite()]
UNKEYED = [*WHOLE, overwrite(by=["day", "history"])]
ALL = [
    *UNKEYED,
    upsert(["id", "overwrite"], order_by="at", delete="gone"),
    accumulate("word", add=["n", "overwrite"]),
    apply_changes(),
    history("id", order_by="at"),
]
SINKS = {
    "table": (ALL, lambda mode: JdbcSink(MEMORY, table="t", mode=mode)),
    "tables": (ALL, lambda mode: JdbcSink(MEMORY, tables={"history": "overwrite", "t": mode})),
    "lake": (ALL, lambda mode: DeltaSink("lake", mode=mode)),
    "folder": (UNKEYED, lambda mode: FileSink("out", mode=mode)),
    "file": (WHOLE, lambda mode: FileSink("out.csv", single_file=True, mode=mode)),
}


@pytest.mark.parametrize("kind", SINKS)
def test_the_given_and_the_stored_mode_are_those_of_the_argument(kind):
    modes, make_sink = SINKS[kind]
    for mode in modes:
        sink = make_sink(mode)
        table = "t" if sink.tables else None
        for found in (sink.mode_of_table(table), stored_mode(sink.identity(), table)):
            assert (found.name, found.key, found.by) == (mode.name, mode.key, mode.by)
            assert found.sums() == mode.sums()
