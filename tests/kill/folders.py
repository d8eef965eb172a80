"""Kill a nightly job that writes a folder of files, on this machine or on the S3 server.

The folder begins with the files of another program. A driver dies before a random one of its
storage calls, or up to two milliseconds into it. A reader that does not use the kit then checks.
"""

import argparse
import ctypes
import gc
import multiprocessing
import os
import signal
import sys
import threading
import traceback
from collections import Counter

import pandas  # noqa: F401 (pyarrow would import it in each forked process)
import pyarrow.dataset
import pyarrow.fs
import pyarrow.parquet

import file_sink
from tests.kill import moments, story
from tests.kill.forks import in_child
from tests.kill.plain_gear import was_killed
from tests.kill.source import Violation
from windowed import local_session, write_once
from windowed.testing.services import S3Service
from windowed_base.clients.buckets.object_store import ObjectPlace

MODES = {
    "append": {"layout": "files"},
    "overwrite": {"mode": file_sink.overwrite()},
    "overwrite-by": {"mode": file_sink.overwrite(by=["shop"])},
}
SHOPS = "abc"
NOTES = "_notes.md"
_CHANGES = {"os.rename", "os.link", "os.remove", "os.mkdir", "os.rmdir"}


def rows_of(run):
    """Return rows of (shop, till, run, number). Each run leaves out another shop."""
    shops = SHOPS.replace(SHOPS[run % 3], "")
    return {(shop, "xy"[n % 2], run, n) for shop in shops for n in range(3 + run % 4)}


def table_of(run):
    columns = zip(*sorted(rows_of(run)), strict=True)
    return pyarrow.table(list(map(list, columns)), names=["shop", "till", "run", "number"])


def _of(shops, rows):
    return {row for row in rows if row[0] in shops}


class Nightly:
    def __init__(self, root, rng, mode, server, *, spark):
        self._root, self._rng, self._mode = root, rng, mode
        self._server, self._spark = server, spark
        self._folder = f"{server.bucket if server else root}/sales"
        self._run, self._old = 1, rows_of(0)
        self._calls = multiprocessing.RawValue(ctypes.c_int)
        self._calls_max = 20
        in_child(self._write_old_files)

    def kill(self, rounds):
        """Return the kills by what the reader saw after them."""
        seen = Counter()
        while seen.total() < rounds:
            if self._is_killed(self._run, self._rng.randint(1, self._calls_max)):
                seen[self._check_after_kill()] += 1
                if self._rng.random() < 0.5:
                    continue  # The retry may be killed too.
            self._finish()
        self._finish()
        return seen

    def _finish(self):
        """Retry the run, and then an older one, which must change nothing."""
        for run in (self._run, self._rng.randint(1, self._run)):
            assert not self._is_killed(run, None)
            if (found := self._found()) != self._new():
                raise Violation(f"After run {run}, these rows are wrong: {found ^ self._new()}")
        self._old = self._new()
        self._run += 1

    def _new(self):
        kept = {"append": SHOPS, "overwrite": "", "overwrite-by": SHOPS[self._run % 3]}
        return _of(kept[self._mode], self._old) | rows_of(self._run)

    def _check_after_kill(self):
        found, new = self._found(), self._new()
        for shops in SHOPS if self._mode == "overwrite-by" else [SHOPS]:
            now, before, after = (_of(shops, rows) for rows in (found, self._old, new))
            if self._server or self._mode == "append":  # Files appear one by one.
                is_right = (now >= before or now >= after) and now <= before | after
            else:
                is_right = now in (before, after)
            if not is_right:
                raise Violation(f"During run {self._run}, shops {shops} have {sorted(now)}")
        return "old rows" if found == self._old else "new rows" if found == new else "some of each"

    def _found(self):
        rows = Counter(map(tuple, in_child(self._read)))
        if twice := [row for row, count in rows.items() if count > 1]:
            raise Violation(f"These rows are repeated: {twice}")
        return set(rows)

    def _files(self):
        if not (server := self._server):
            return pyarrow.fs.LocalFileSystem()
        return pyarrow.fs.S3FileSystem(
            endpoint_override=server.endpoint,
            access_key=server.access_key_id,
            secret_key=server.secret_access_key,
            region=server.region,
        )

    def _write_old_files(self):
        files = self._files()
        pyarrow.parquet.write_to_dataset(table_of(0), self._folder, ["shop", "till"], files)
        with files.open_output_stream(f"{self._folder}/{NOTES}") as notes:
            notes.write(b"This is not data.")

    def _read(self):
        files = self._files()
        assert files.get_file_info(f"{self._folder}/{NOTES}").is_file
        found = pyarrow.dataset.dataset(self._folder, filesystem=files, partitioning="hive")
        return [list(row.values()) for row in found.to_table(table_of(0).column_names).to_pylist()]

    def _is_killed(self, run, last_call):
        self._calls.value = 0
        delay_s = self._rng.choice([0, self._rng.uniform(0, 0.002)])
        if child := os.fork():
            killed = was_killed(child)
            self._calls_max = max(self._calls_max, self._calls.value)
            return killed
        try:
            os.setsid()  # The kill is for this process and its JVM only.
            gc.freeze()
            self._drive(run, last_call, delay_s)
            os._exit(0)
        finally:
            traceback.print_exc()
            os._exit(1)

    def _drive(self, run, last_call, delay_s):
        def count(*_):
            self._calls.value += 1
            if self._calls.value == last_call:
                kill = threading.Timer(delay_s, os.killpg, (0, signal.SIGKILL))
                kill.start() if delay_s else kill.run()

        frame = table_of(run)
        if self._spark and last_call:
            session = local_session({"spark.local.dir": self._root / "spark"}, short_lived=True)
            frame = session.createDataFrame(sorted(rows_of(run)), frame.column_names)
        sys.addaudithook(lambda event, _: event in _CHANGES and count())
        moments.before(os, "fsync", count)
        moments.before(ObjectPlace, "request", count)
        path = f"s3a://{self._folder}" if self._server else self._folder
        sink = file_sink.FileSink(path, partition_by=["shop", "till"], **MODES[self._mode])
        write_once(frame, "sales", run=run, sinks={"out": sink})


def build(options, stack, root, rng):
    server = stack.enter_context(S3Service(root / "s3")) if options.s3 else None
    if server:
        for name in [name for name in os.environ if name.startswith("AWS_")]:
            del os.environ[name]
        os.environ.update(server.environment())
    return Nightly(root, rng, options.mode, server, spark=options.spark)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(prog="python -m tests.kill.folders", description=__doc__)
    parser.add_argument("mode", choices=MODES)
    parser.add_argument("--s3", action="store_true", help="write to a local S3 server")
    story.main(parser, build)
