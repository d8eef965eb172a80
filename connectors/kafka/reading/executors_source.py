"""The `executors` reader: a Python data source whose tasks read with kafka-python.

Workers need only pyarrow and kafka-python. Credentials travel with the code rather than as
options, which Spark may display.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing
from typing import TYPE_CHECKING, Any

from pyspark.sql.datasource import DataSource, DataSourceReader, InputPartition

from connectors.kafka.cluster.fetch import Range, fetch_ranges, open_consumer, to_chunks
from windowlog.access.spark import register_data_source

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession

_OPTION = "tasks"
# Names are quoted because of spark.sql.ansi.enforceReservedKeywords.
_COLUMNS = (
    "`key` binary, `value` binary, `topic` string, `partition` int, `offset` bigint, `timestamp`"
    " timestamp_ltz, `timestampType` int, `headers` array<struct<`key`: string, `value`: binary>>"
)
# Source classes by a digest of their connection options.
_sources: dict[str, type[TopicSource]] = {}


class TopicSource(DataSource):
    """A data source of offset ranges. The option `tasks` holds a JSON list for each task."""

    format_name = "windowed_kafka"
    consumer: Mapping[str, Any] = {}
    stall_timeout_s = 60.0

    @classmethod
    def name(cls) -> str:
        """The format's name."""
        return cls.format_name

    def schema(self) -> str:
        """The columns of `fetch.SCHEMA`."""
        return _COLUMNS

    def reader(self, schema: Any) -> TopicReader:
        """Create the reader. Spark calls this while it plans the query."""
        return TopicReader(json.loads(self.options[_OPTION]), self.consumer, self.stall_timeout_s)


class TopicReader(DataSourceReader):
    """Reads the ranges of one task, one after the other."""

    def __init__(
        self, tasks: list[Any], consumer: Mapping[str, Any], stall_timeout_s: float
    ) -> None:
        self._tasks = tasks
        self._consumer = consumer
        self._stall_timeout_s = stall_timeout_s

    def partitions(self) -> Sequence[InputPartition]:
        """Return one Spark partition for each task."""
        return [InputPartition(task) for task in self._tasks]

    def read(self, partition: InputPartition) -> Iterator[Any]:
        """Yield all rows of one task, or raise an error. Runs in an executor."""
        with closing(open_consumer(self._consumer)) as consumer:
            for topic, number, start, end in partition.value:
                pieces = [(topic, number, start, end)]
                for _, records in fetch_ranges(consumer, pieces, self._stall_timeout_s):
                    yield from to_chunks(records, topic, number)


def source_with(consumer: Mapping[str, Any], stall_timeout_s: float) -> type[TopicSource]:
    """Return a uniquely named source class for these options. Equal options share one class."""
    shown = repr([(name, str(value)) for name, value in sorted(consumer.items())])
    key = hashlib.sha256(f"{shown} {stall_timeout_s}".encode()).hexdigest()
    if key not in _sources:
        members = {
            "format_name": f"windowed_kafka_{len(_sources)}",
            "consumer": dict(consumer),
            "stall_timeout_s": stall_timeout_s,
        }
        _sources[key] = type("TopicsWith", (TopicSource,), members)
    return _sources[key]


def load(
    spark: SparkSession, tasks: Sequence[Sequence[Range]], source: type[TopicSource]
) -> DataFrame:
    """The rows of all tasks as a DataFrame."""
    name = register_data_source(spark, source)
    return spark.read.format(name).option(_OPTION, json.dumps(tasks)).load()
