"""docs/operating/cloud.md: its examples run on a real S3 server, and its numbers are the code's."""

import pytest

from tests.docs.blocks import DOCS, module_of
from tests.windowlog.storage.s3_world import objects
from windowed_base.clients.buckets.object_store import PATIENCE_S
from windowed_base.contracts import StateContext


def test_the_options_example_uses_its_own_keys(s3, on_s3, monkeypatch):
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "wrong")
    monkeypatch.setenv("SHOP_KEY", s3.access_key_id)
    monkeypatch.setenv("SHOP_SECRET", s3.secret_access_key)
    page = module_of("operating/cloud.md", with_opening=False)
    page.log_on_minio(on_s3, s3.endpoint).create("record", b"data")
    assert objects(s3, on_s3)["record"] == b"data"


@pytest.mark.spark
def test_the_state_example_stores_parquet(spark, s3, on_s3):
    state = module_of("operating/cloud.md", with_opening=False).totals(on_s3)
    state.open(StateContext(spark, "job", "log", "run"))
    state.stage(1, spark.sql("SELECT 'a' AS word, 1L AS n"))
    assert [data[:4] for data in objects(s3, on_s3).values()] == [b"PAR1"]


def test_the_default_patience_is_the_code_s():
    assert f"| `patience_s` | `{PATIENCE_S:g}` |" in (DOCS / "operating/cloud.md").read_text()
