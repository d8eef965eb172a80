"""DeltaInput reads what Spark's jars have written as Spark does."""

import pytest

from connectors import DeltaInput
from connectors.lakes.errors import LakeUnreadable
from lake_sink import apply_changes
from tests.connectors.lakes.delta.tables import counted, opened, signed_rows
from tests.lake_sink.lakes import DeltaLake
from windowed import Pipeline

SERIES = [
    "INSERT INTO {} SELECT id, id, elt(id % 2 + 1, 'Zürich %', NULL), 'a' FROM range(0, 12, 1, 1)",
    "DELETE FROM {} WHERE id IN (1, 2)",
    (
        "MERGE INTO {} t USING (SELECT id FROM range(10, 14)) s ON s.id = t.id WHEN MATCHED"
        " THEN UPDATE SET city = 'Bern' WHEN NOT MATCHED THEN INSERT (id) VALUES (s.id)"
    ),
    "OPTIMIZE {}",
    "RESTORE {} TO VERSION AS OF 2",
    (
        "ALTER TABLE {} SET TBLPROPERTIES ('delta.columnMapping.mode' = 'name',"
        " 'delta.enableChangeDataFeed' = 'true', 'delta.enableTypeWidening' = 'true')"
    ),
    "ALTER TABLE {} RENAME COLUMN city TO town",
    "ALTER TABLE {} ALTER COLUMN qty TYPE bigint",
    "UPDATE {} SET qty = 5000000000 WHERE id < 5",
    "ALTER TABLE {} DROP COLUMN note",
    "ALTER TABLE {} ADD COLUMN note string",
    "DELETE FROM {} WHERE town IS NULL",
]


def mirror_into(target, source):
    sinks = {"mirror": target.sink(mode=apply_changes(), evolve="widen")}
    Pipeline("shop", inputs={"orders": source}, sinks=sinks, log=f"{target.url}-log").run()


@pytest.mark.filterwarnings("ignore::windowed_base.messages.errors.KitWarning")
def test_a_mirror_follows_a_series_of_statements(delta, tmp_path):
    folder = tmp_path / "the source"
    delta.create(
        "id bigint, qty int, city string, note string",
        f"PARTITIONED BY (city) LOCATION '{folder}' TBLPROPERTIES ('delta.checkpointPolicy' = 'v2',"
        " 'delta.checkpointInterval' = '5', 'delta.enableDeletionVectors' = 'true')",
    )
    prompt = DeltaLake(tmp_path / "prompt")
    lagging = DeltaLake(tmp_path / "lagging")
    for statement in SERIES:
        delta.sql(statement)
        expected = delta.read()
        mirror_into(prompt, DeltaInput(table=delta.name, key="id"))
        assert counted(prompt.read().select(expected.column_names)) == counted(expected), statement
        if statement.startswith(("DELETE", "RESTORE")):
            mirror_into(lagging, DeltaInput(folder, key="id"))
            assert counted(lagging.read().select(expected.column_names)) == counted(expected)
    for pattern in ("deletion_vector_*", "cdc-*", "_sidecars"):
        assert list(folder.rglob(pattern))


def test_the_legacy_calendar_is_read_as_it_was_written(delta, tmp_path):
    query = (
        "SELECT day, array(timestamp(day) + INTERVAL 1 SECOND) times FROM (SELECT"
        " make_date(greatest(1, id DIV 2 * 50), 3, 1) - int(id % 2) day FROM range(0, 80, 1, 1))"
    )
    settings = [f"spark.sql.parquet.{kind}RebaseModeInWrite" for kind in ("datetime", "int96")]
    try:
        for setting in settings:
            delta.spark.conf.set(setting, "LEGACY")
        delta.frame(query).write.format("delta").save(str(tmp_path))
    finally:
        for setting in settings:
            delta.spark.conf.unset(setting)
    table = opened(tmp_path)
    head = table.head()
    expected = counted(delta.frame(query).toArrow())
    assert signed_rows(table.files(head.version), head.columns) == expected


def test_a_name_must_be_that_of_a_delta_table(delta, tmp_path):
    with pytest.raises(LakeUnreadable, match="TABLE_OR_VIEW_NOT_FOUND"):
        mirror_into(DeltaLake(tmp_path), DeltaInput(table=delta.name, key="id"))
    delta.sql("CREATE VIEW {} AS SELECT 1 id")
    with pytest.raises(LakeUnreadable, match="it is a view"):
        mirror_into(DeltaLake(tmp_path), DeltaInput(table=delta.name, key="id"))
