"""A real source's migration that a lake table cannot follow."""

import runpy
import shlex

import pyarrow
import pytest
from deltalake import DeltaTable

from lake_sink.errors import TableUnsuitable
from tests.windowed.worlds import command

JOB = """
from connectors import ChangeInput
from lake_sink import DeltaSink
from windowed import Pipeline

inputs = dict(changes=ChangeInput({source!r}, tables=["orders"]))
sinks = dict(copy=DeltaSink({path!r}, mode="apply_changes", partition_by={column!r}))
pipeline = Pipeline("shop", inputs=inputs, sinks=sinks, log={log!r})
"""


@pytest.mark.filterwarnings("ignore::windowlog.errors.KitWarning")
@pytest.mark.parametrize(
    ("migration", "column"),
    [("ALTER region TYPE text", "region"), ("RENAME region TO zone", "zone")],
)
@pytest.mark.sample(1)
def test_the_advised_commands_fill_a_new_table(mirror, tmp_path, migration, column):
    job = tmp_path / "shop.py"

    def run(table, column):
        places = {"path": str(tmp_path / table), "log": str(tmp_path / "lake_log")}
        job.write_text(JOB.format(source=mirror.source, column=column, **places))
        runpy.run_path(str(job))["pipeline"].run(None, progress=False)

    mirror.change("DROP TABLE orders", "CREATE TABLE orders (id int PRIMARY KEY, region int)")
    mirror.change("INSERT INTO orders VALUES (1, 10), (2, 20)")
    run("old", "region")
    mirror.change(f"ALTER TABLE orders {migration}", "INSERT INTO orders VALUES (3, '30')")
    with pytest.raises(TableUnsuitable, match="partitions the table") as refusal:
        run("old", "region")
    for _, advised in refusal.value.choices:
        verb, _, *words = shlex.split(advised)[3:]
        job.write_text(job.read_text().replace("/old", "/new").replace("'region'", repr(column)))
        assert command(verb, f"{job}:pipeline", *words) == 0
        run("new", column)
    found = pyarrow.table(DeltaTable(tmp_path / "new").scan()).to_pylist()
    assert sorted((r["id"], r[column]) for r in found) == mirror.change("TABLE orders ORDER BY id")
