"""The runs of a batch job on HDFS, and a folder that appears while another run looks at it."""

import os
import pickle
from urllib.parse import urlsplit

import pyarrow

from file_sink import FileSink
from file_sink.filesystems.local import LocalTree
from tests.file_sink.hdfs_world import rows_at
from windowed import write_once


def test_each_run_is_written_to_hdfs_once(on_hdfs):
    url = urlsplit(on_hdfs)
    sink = FileSink(f"hdfs://cluster{url.path}/out", storage=f"webhdfs://{url.netloc}")
    for run in ("12:00", "11:00", "12:00"):
        write_once(pyarrow.table({"word": [run], "n": [1]}), "job", run=run, sinks={"out": sink})
        sink = pickle.loads(pickle.dumps(sink))
    assert sorted(rows_at(f"{on_hdfs}/out")) == [("11:00", 1), ("12:00", 1)]


def test_a_folder_that_appears_is_not_taken_for_a_file(tmp_path, monkeypatch):
    def stat_then_create(path):
        monkeypatch.undo()
        try:
            return os.stat(path)
        finally:
            os.mkdir(path)

    tree = LocalTree()
    monkeypatch.setattr(os, "stat", stat_then_create)
    assert tree.kind(f"{tmp_path}/new") != "file"
