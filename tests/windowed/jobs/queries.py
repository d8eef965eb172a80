"""A streaming query over numbers: on Spark, or imitated with Arrow tables and the same files."""

import itertools
import json
import re
import shutil
from uuid import uuid4

import pyarrow
import pytest

from jdbc_sink import JdbcSink
from tests.jdbc_sink.windows import ask
from windowed import exactly_once

_clock_ms = itertools.count(1_800_000_000_000)


class Query:
    """Runs an unfinished batch again, then all new numbers as one batch."""

    def __init__(self, folder):
        self.folder = folder
        self.checkpoint = folder / "checkpoint"
        self.database = folder / "shop.db"
        self._numbers = []
        folder.mkdir(exist_ok=True)

    def sink(self, table="out", **options):
        return JdbcSink(f"sqlite:///{self.database}", table=table, **options)

    def writer(self, name="orders", **options):
        defaults = {"sinks": {"out": self.sink()}, "checkpoint": self.checkpoint}
        return exactly_once(name, **defaults | options)

    def ask(self, statement):
        return ask(self.database, "sqlite", statement)

    def stored(self, table="out"):
        return [n for (n,) in self.ask(f"SELECT n FROM {table} ORDER BY n")]

    def write(self, *numbers, **options):
        write = self.writer(**options)
        self.run(write, *numbers)
        write.close()

    def refused(self, kind, *numbers, **options):
        """Expect a refusal, and return its text."""
        with pytest.raises(kind) as caught:
            self.write(*numbers, **options)
        return str(caught.value)

    def run(self, function, *numbers):
        self._numbers += numbers
        if not (self.checkpoint / "offsets").exists():
            for name in ("offsets", "commits"):
                (self.checkpoint / name).mkdir(parents=True)
            (self.checkpoint / "metadata").write_text(json.dumps({"id": str(uuid4())}))
        for batch_id in itertools.count(self._last_commit() + 1):
            start, entry = self._end(batch_id - 1), self.checkpoint / f"offsets/{batch_id}"
            if not entry.exists():
                if start == len(self._numbers):
                    return
                settings = json.dumps({"batchTimestampMs": next(_clock_ms)})
                entry.write_text(f"v1\n{settings}\n{len(self._numbers)}")
            function(pyarrow.table({"n": self._numbers[start : self._end(batch_id)]}), batch_id)
            (self.checkpoint / f"commits/{batch_id}").write_text("v1\n{}")

    def _end(self, batch_id):
        entry = self.checkpoint / f"offsets/{batch_id}"
        return int(entry.read_text().splitlines()[-1]) if batch_id >= 0 else 0

    def _last_commit(self):
        return max((int(p.name) for p in self.checkpoint.glob("commits/[0-9]*")), default=-1)

    def forget_last_commit(self):
        last = self._last_commit()
        (self.checkpoint / f"commits/{last}").unlink()
        (self.checkpoint / f"commits/.{last}.crc").unlink(missing_ok=True)

    def back_up(self, path):
        """Copy a file or folder, and return the function that restores it."""
        saved = self.folder / uuid4().hex
        copy = shutil.copytree if path.is_dir() else shutil.copy
        copy(path, saved)

        def restore():
            shutil.rmtree(path, ignore_errors=True)
            copy(saved, path)

        return restore


class SparkQuery(Query):
    """`shape` turns the stream of numbers into the query."""

    def __init__(self, folder, spark):
        super().__init__(folder)
        self.spark = spark
        self.shape = lambda stream: stream
        self.mode = "append"
        self.trigger = {"availableNow": True}
        (folder / "in").mkdir()

    def writer(self, name="orders", **options):
        return super().writer(name, **{"checkpoint": None} | options)

    def feed(self, *numbers):
        if numbers:
            file = self.folder / f"{uuid4().hex}.csv"
            file.write_text("".join(f"{n}\n" for n in numbers))
            file.rename(self.folder / "in" / file.name)

    def stream(self):
        return self.shape(self.spark.readStream.schema("n bigint").csv(str(self.folder / "in")))

    def start(self, function):
        writer = self.stream().writeStream.foreachBatch(function).outputMode(self.mode)
        return writer.trigger(**self.trigger).start(checkpointLocation=str(self.checkpoint))

    def run(self, function, *numbers):
        """Raise the function's own error, which Spark turns into text."""
        errors = []

        def noting(frame, batch_id):
            try:
                function(frame, batch_id)
            except Exception as error:
                errors.append(error)
                raise

        self.feed(*numbers)
        running = self.start(noting)
        try:
            running.awaitTermination()
        except Exception as error:  # noqa: BLE001 (raised again)
            errors.append(error)
        finally:
            running.stop()
            self.spark.streams.resetTerminated()
        if errors:
            raise errors[0]
        self.rows_read = [progress["numInputRows"] for progress in running.recentProgress]


def offered(message):
    """Return the values of `adopt=` that a refusal offers."""
    return [json.loads(value) for value in re.findall(r'adopt=(\d+|"[^"]+")', message)]
