"""Appends and overwrites on Azurite, Microsoft's emulator of Azure Blob Storage."""

import pytest
from obstore.store import AzureStore

from file_sink import FileSink
from tests.windowlog.storage.test_objects_on_azurite import ACCOUNT, CONTAINER, azurite
from windowed import write_once

__all__ = ["azurite"]
pytestmark = pytest.mark.soak


@pytest.mark.parametrize(("mode", "left"), [("append", b"1\n2\n"), ("overwrite", b"2\n")])
def test_each_run_lands_once(spark, azurite, mode, left):
    url = f"abfss://{CONTAINER}@{ACCOUNT}.dfs.core.windows.net/{mode}"
    sink = FileSink(url, "csv", partition_by="word", mode=mode, storage_options=azurite)
    for run in (1, 2, 1):
        rows = spark.sql(f"SELECT 'a/ b' AS word, {run} AS n")
        write_once(rows, "job", run=run, sinks={"out": sink})
    store = AzureStore(CONTAINER, config=azurite, client_options={"allow_http": True})
    assert b"".join(store.get(each["path"]).bytes() for each in store.list(mode).collect()) == left
