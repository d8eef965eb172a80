"""What FileInput tells a check about its tasks."""

from __future__ import annotations

import pickle

import pytest

from connectors import FileInput
from tests.connectors.files.bucket import Bucket, Recorder
from tests.connectors.files.hdfs_world import HdfsWorld
from windowed_base.contracts import ExecutorNeeds
from windowed_base.spark.shipping import pickled


def test_the_driver_stands_in_unless_executors_must_read(tmp_path):
    assert FileInput(tmp_path, format="avro").executor_needs() == [
        ExecutorNeeds(packages=["pyarrow", "fastavro"], reads=[str(tmp_path)], has_fallback=True),
    ]
    assert not FileInput(tmp_path, reader="executors").executor_needs()[-1].has_fallback
    assert FileInput(tmp_path, reader="driver").executor_needs() == []


def test_a_task_tries_the_bucket_with_one_request(s3, on_s3):
    with Recorder(s3) as recorder:
        needs = Bucket(s3, on_s3, recorder).make().executor_needs()[-1]
        connect = pickle.loads(pickled(needs.connect))
        connect()
        recorder.fails = lambda verb: True
        with pytest.raises(OSError, match="503") as raised:
            connect()
        assert recorder.take() == ["LIST", "LIST"]
    assert raised.value.__context__ is None


def test_a_task_tries_the_folder_on_hdfs(on_hdfs):
    world = HdfsWorld(on_hdfs)
    connect = pickle.loads(pickled(world.make().executor_needs()[-1].connect))
    connect()
    world.delete("")
    with pytest.raises(Exception, match="does not exist"):
        connect()
