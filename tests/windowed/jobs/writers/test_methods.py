"""`once` has the methods and arguments of the installed Spark's writers."""

import inspect

import pytest
from pyspark.sql import DataFrameWriter
from pyspark.sql.streaming import DataStreamWriter

from windowed import BadArgument, OnceWriter, once
from windowed_addons.copies.declarations.writes import NotHonoured

SPARKS_METHODS = [
    method
    for writer in (DataFrameWriter, DataStreamWriter)
    for name, method in vars(writer).items()
    if not name.startswith("_")
]


def describe_parameters(method):
    parameters = inspect.signature(method).parameters.values()
    return [(parameter.name, parameter.kind, parameter.default) for parameter in parameters]


@pytest.mark.parametrize("theirs", SPARKS_METHODS, ids=lambda method: method.__qualname__)
def test_each_method_is_declared_with_sparks_arguments(theirs):
    ours = inspect.getattr_static(OnceWriter, theirs.__name__)
    assert describe_parameters(ours) == describe_parameters(theirs)
    assert "return" in ours.__annotations__


@pytest.mark.spark
@pytest.mark.parametrize(
    ("call", "error", "named"),
    [
        (lambda frame: once(frame).bucketBy(4, "id"), NotHonoured, "bucketBy"),
        (lambda frame: once(frame).sortBy("id"), NotHonoured, "sortBy"),
        (lambda frame: once(frame).clusterBy("id"), NotHonoured, "clusterBy"),
        (lambda frame: once(frame).format("hudi"), NotHonoured, "hudi"),
        (lambda frame: once(frame).mode("upsert"), BadArgument, r"upsert\("),
        (lambda frame: once(frame).option("PATH", "other"), BadArgument, "set too"),
        (lambda frame: once(frame.write), BadArgument, r"without \.write"),
        (lambda frame: once(frame).start(), BadArgument, "a batch"),
    ],
)
def test_a_refusal_names_its_cause_and_writes_nothing(spark, tmp_path, call, error, named):
    with pytest.raises(error, match=named):
        call(spark.range(1)).save(tmp_path / "out")
    assert not list(tmp_path.iterdir())
