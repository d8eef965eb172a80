"""Tables that the libraries cannot write, or not in every mode. The sink gets a path or catalog."""

import pyarrow
import pytest
from deltalake import DeltaTable
from pyiceberg.catalog import load_catalog
from pyiceberg.schema import Schema
from pyiceberg.types import NestedField, UUIDType

from benchmarks.lakes import lake_spark
from lake_sink import DeltaSink, IcebergSink, overwrite, upsert
from lake_sink.errors import TableUnsuitable
from windowed import write_once

ON_READ = "'write.merge.mode' = 'merge-on-read', 'write.delete.mode' = 'merge-on-read'"
DELETION_VECTORS = "'delta.enableDeletionVectors' = 'true'"


@pytest.mark.parametrize(
    ("kind", "definition"),
    [
        ("delta", f"TBLPROPERTIES ('delta.enableRowTracking' = 'true', {DELETION_VECTORS})"),
        ("delta", "PARTITIONED BY (part)"),
        ("iceberg", "TBLPROPERTIES ('format-version' = '1')"),
        ("iceberg", f"TBLPROPERTIES ('format-version' = '3', {ON_READ})"),
        ("iceberg", f"TBLPROPERTIES ('write.format.default' = 'orc', {ON_READ})"),
        ("iceberg", "TBLPROPERTIES ('write.format.default' = 'avro')"),
        ("iceberg", "PARTITIONED BY (part)"),
    ],
)
def test_a_feature_of_the_table_allows_every_mode(request, warehouse, tmp_path, kind, definition):
    lake = request.getfixturevalue(kind)
    if kind == "delta":
        lake.name = f"delta.`{tmp_path}`"
        lake.sink = lambda **options: DeltaSink(tmp_path, **options)
    else:
        catalog, name = lake_spark.catalog_properties(warehouse), lake.name.removeprefix("lake.")
        lake.sink = lambda **options: IcebergSink(catalog, table=name, **options)
    lake.create("id bigint, part double, v string", definition)
    lake.sql("INSERT INTO {} VALUES (1, 1e10, 'a'), (2, 1e10, 'b'), (3, 0.5, 'c')")
    for job, mode, rows in (
        ("append", "append", "(4, 0.5d, 'd')"),
        ("upsert", upsert("id"), "(2, 1e10, 'B'), (5, 2d, 'e')"),
        ("overwrite", overwrite(by="v"), "(6, 0.5d, 'c')"),
    ):
        frame = lake.frame(f"SELECT * FROM VALUES {rows} t(id, part, v)")
        write_once(frame, job, run=1, sinks={"out": lake.sink(mode=mode)})
    kept = [(1, 1e10, "a"), (2, 1e10, "B"), (4, 0.5, "d"), (5, 2.0, "e")]
    assert lake.rows() == [*kept, (6, 0.5, "c")]


def test_a_generated_date_is_that_of_the_sessions_zone(delta, tmp_path):
    day = pyarrow.field(
        "day", "date32", metadata={"delta.generationExpression": "CAST(at AS DATE)"}
    )
    DeltaTable.create(tmp_path, pyarrow.schema([("at", pyarrow.timestamp("us", "UTC")), day]))
    delta.name = f"delta.`{tmp_path}`"
    delta.sql("SET TIME ZONE 'America/New_York'")
    try:
        frame = delta.frame("SELECT timestamp'2024-01-01 22:00' AS at")
        write_once(frame, "job", run=1, sinks={"out": DeltaSink(tmp_path)})
    finally:
        delta.sql("SET TIME ZONE 'UTC'")
    assert delta.sql("SELECT string(day) FROM {}") == [("2024-01-01",)]


def test_the_library_takes_a_null_struct_with_a_required_field(delta, tmp_path):
    delta.name = f"delta.`{tmp_path}`"
    frame = delta.frame("SELECT id, if(id = 0, struct(id AS n), NULL) AS s FROM range(0, 2, 1, 1)")
    write_once(frame, "job", run=1, sinks={"out": DeltaSink(tmp_path, mode=upsert("id"))})
    assert delta.rows() == [(0, {"n": 0}), (1, None)]


def test_a_char_key_is_refused_before_deltas_merge_fails_on_it(delta):
    with pytest.raises(TableUnsuitable, match=r"by 'id', which is char\(2\)"):
        delta.create("id char(2)").write({"id": ["a"]}, mode=upsert("id"))


def test_text_for_a_uuid_column_goes_through_spark(iceberg, warehouse):
    properties, name = lake_spark.catalog_properties(warehouse), iceberg.name.removeprefix("lake.")
    with load_catalog(**properties) as catalog:
        catalog.create_namespace_if_not_exists("shop")
        catalog.create_table(name, Schema(NestedField(1, "id", UUIDType())))
    text = "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11"
    sinks = {"out": IcebergSink(properties, table=name)}
    write_once(iceberg.frame(f"SELECT '{text}' AS id"), "job", run=1, sinks=sinks)
    assert iceberg.rows() == [(text,)]


def test_a_write_of_the_library_renews_a_cached_frame(lake, warehouse, tmp_path):
    if lake.format == "delta":
        lake.create("id bigint", f"LOCATION '{tmp_path}'")
        sink = DeltaSink(tmp_path)
    else:
        lake.create("id bigint")
        catalog = lake_spark.catalog_properties(warehouse)
        sink = IcebergSink(catalog, table=lake.name.removeprefix("lake."))
    for size in (1, 2, 3):
        known = lake.spark.table(lake.name).cache()
        new = lake.spark.range(size).join(known, "id", "left_anti")
        write_once(new, "job", run=size, sinks={"out": sink})
    lake.spark.catalog.clearCache()
    assert lake.rows() == [(0,), (1,), (2,)]
