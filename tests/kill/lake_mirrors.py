"""Kill `windowed copy --changes --follow` between a lake and PostgreSQL while its source changes.

Each write gives its row a stamp that no other has, and a model notes the rows after each commit. A
mirror must always equal one of these states, and never go back. Repeating a change would leave a
mirror right, so the check also asks the target which stamps it has written, and how often.
"""

import argparse
import gc
import itertools
import multiprocessing
import pkgutil
import random
import sys
from collections import Counter
from concurrent.futures import ProcessPoolExecutor, wait
from contextlib import closing, suppress
from functools import cache
from importlib import import_module

import pyarrow
from deltalake import DeltaTable, write_deltalake
from typer.main import get_command

from tests import servers
from tests.kill import story
from tests.kill.command import Command
from tests.kill.source import Violation
from windowed.commands.app import app
from windowed.testing.services import PostgresService

SETTINGS = servers.QUICK_POSTGRESQL | {"wal_level": "logical"}
SCHEMA = pyarrow.schema({"id": "int64", "stamp": "int64"})
# Then all begins anew, so that first copies are killed too.
KILLS_PER_MIRROR = 12
_PRELOADED = ("connectors.lakes", "connectors.table", "jdbc_sink", "lake_sink", "windowlog")


class Model:
    """One source table. `states[n]` has the stamp of each id after n commits."""

    def __init__(self, name, rng):
        self.name = name
        self.states = [{}]
        self._rng = rng
        self._stamps = itertools.count(1)
        self._reached = 0

    def commit(self, *, inserted=0, updated=0, deleted=0):
        """Note a commit of so many rows. Return the written rows and the deleted ids."""
        before = self.states[-1]
        chosen = self._rng.sample(sorted(before), updated + deleted)
        written = {key: next(self._stamps) for key in chosen[:updated]}
        written |= {stamp: stamp for stamp in itertools.islice(self._stamps, inserted)}
        gone = chosen[updated:]
        self.states.append({key: n for key, n in (before | written).items() if key not in gone})
        return written, gone

    def check(self, rows, *, finished=False):
        found = Counter(rows)
        first = len(self.states) - 1 if finished else self._reached
        allowed = [Counter(state.items()) for state in self.states[first:]]
        if found in allowed:
            self._reached = first + allowed.index(found)
            return
        # A first copy takes several windows.
        if first == 0 and any(found <= state for state in allowed):
            return
        near = min(allowed, key=lambda state: len(found.keys() ^ state.keys()))
        raise Violation(
            f"Table {self.name} has lost {list(near - found)}, and has the surplus"
            f" {list(found - near)}."
        )


class FromDelta:
    """A Delta table, with or without a change feed, is mirrored into PostgreSQL."""

    def __init__(self, folder, rng, url):
        self._path = folder / "lake/orders"
        self._rng = rng
        self._url = url
        self._model = Model("orders", rng)
        self._is_audited = False
        self.words = ["delta:lake/orders", url, "--table", "orders", "--changes", "--key", "id"]
        self.words += rng.choice([[], ["-s", "max_records_per_window=20"]])
        feed = {"delta.enableChangeDataFeed": rng.choice(["true", "false"])}
        self._table = DeltaTable.create(self._path, SCHEMA, configuration=feed)
        for _ in range(4):
            self._append(20)

    def change(self):
        if self._rng.random() < 0.15:
            self._table.optimize.compact()
        self._rng.choice([self._append, self._merge, self._delete, self._overwrite])()

    def _append(self, count=3):
        written, _ = self._model.commit(inserted=count)
        write_deltalake(self._table, _as_arrow(written), mode="append")

    def _merge(self):
        written, _ = self._model.commit(inserted=1, updated=3)
        merge = self._table.merge(_as_arrow(written), "s.id = t.id", "s", "t")
        merge.when_matched_update_all().when_not_matched_insert_all().execute()

    def _delete(self):
        _, [key] = self._model.commit(deleted=1)
        self._table.delete(f"id = {key}")

    def _overwrite(self):
        self._model.commit(inserted=2, updated=2, deleted=2)
        write_deltalake(self._table, _as_arrow(self._model.states[-1]), mode="overwrite")

    def check(self, *, finished):
        with servers.connect(self._url) as target:
            if servers.run(target, "SELECT to_regclass('orders')") == [(None,)]:
                self._model.check([], finished=finished)
                return
            if not self._is_audited:
                target.execute(_AUDIT)
                self._is_audited = True
            rows = servers.run(target, "SELECT id, stamp FROM orders")
            self._model.check(rows, finished=finished)
            twice = servers.run(target, "SELECT stamp FROM audit GROUP BY 1 HAVING count(*) > 1")
        if twice:
            raise Violation(f"Table orders has got the stamps {twice} twice.")

    def close(self):
        """There is nothing to give back."""


_AUDIT = """
LOCK orders;
CREATE TABLE audit AS SELECT stamp FROM orders;
CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql
    AS 'BEGIN INSERT INTO audit VALUES (NEW.stamp); RETURN NULL; END';
CREATE TRIGGER audit AFTER INSERT OR UPDATE ON orders FOR EACH ROW EXECUTE FUNCTION audit();
"""


def _as_arrow(rows):
    return pyarrow.table([list(rows), list(rows.values())], schema=SCHEMA)


class IntoDelta:
    """Two tables of PostgreSQL, and a third that is created later, are mirrored into a lake."""

    def __init__(self, folder, rng, url):
        self._lake = folder / "lake"
        self._rng = rng
        self._source = servers.connect(url)
        self._models = []
        self._checked_versions = Counter()
        self._whole_writes = Counter()
        self._last_rows = {}
        self.words = [url, "delta:lake/", "--changes", "--table", "public.*"]
        self._create("orders")
        self._create("customers")

    def _create(self, name):
        model = Model(name, self._rng)
        self._models.append(model)
        with self._source.transaction():
            self._source.execute(f"CREATE TABLE {name} (id bigint PRIMARY KEY, stamp bigint)")
            self._write(model, inserted=20)

    def change(self):
        if len(self._models) < 3 and self._rng.random() < 0.05:
            self._create("returns")
        with self._source.transaction():
            for model in self._rng.sample(self._models, self._rng.randint(1, 2)):
                self._write(model, inserted=2, updated=2, deleted=1)

    def _write(self, model, **counts):
        written, gone = model.commit(**counts)
        self._source.execute(
            f"INSERT INTO {model.name} VALUES {', '.join(map(str, written.items()))}"
            " ON CONFLICT (id) DO UPDATE SET stamp = excluded.stamp"
        )
        self._source.execute(f"DELETE FROM {model.name} WHERE id = ANY(%s)", [gone])

    def check(self, *, finished):
        for model in self._models:
            self._check_new_versions(model)
            model.check(self._last_rows.get(model.name, []), finished=finished)

    def _check_new_versions(self, model):
        """Each version that writes rows must bring the table to a later state."""
        path = self._lake / model.name
        commits = sorted(path.glob("_delta_log/*.json"))
        for commit in commits[self._checked_versions[model.name] :]:
            table = pyarrow.table(DeltaTable(path, int(commit.stem)).scan())
            rows = sorted((row["id"], row["stamp"]) for row in table.to_pylist())
            model.check(rows)
            if '"dataChange":true' in commit.read_text():
                self._check_is_news(model, rows, commit)
            self._last_rows[model.name] = rows
        self._checked_versions[model.name] = len(commits)

    def _check_is_news(self, model, rows, commit):
        """The first write after a copy may have changes that the copy has already seen."""
        follows_copy = self._whole_writes[model.name] == 1
        if rows == self._last_rows.get(model.name) and not follows_copy:
            raise Violation(f"Table {model.name} has got rows twice: {commit.read_text()}")
        self._whole_writes[model.name] += dict(rows) in model.states[1:]

    def close(self):
        """A server has only a few slots."""
        with self._source as source:
            idle_slots = "pg_replication_slots WHERE NOT active AND database = current_database()"
            source.execute(f"SELECT pg_drop_replication_slot(slot_name) FROM {idle_slots}")


MIRRORS = {"from-delta": FromDelta, "into-delta": IntoDelta}


# ----------------------------------------------------------------------------
# The launcher: a process that has not used Delta's threads, and so can fork the drivers


def _preload():
    for package in map(import_module, _PRELOADED):
        for module in pkgutil.walk_packages(package.__path__, f"{package.__name__}."):
            if "iceberg" not in module.name:
                with suppress(ImportError):
                    import_module(module.name)
    for name in (
        "duckdb",
        "pandas",
        "pyarrow.dataset",
        "pydantic.fields",
        "sqlalchemy.dialects.postgresql",
    ):
        import_module(name)
    get_command(app)  # typer imports much when it first reads the commands.
    # Otherwise a driver would rest for a minute after its first window.
    import_module("lake_sink.sink").REWRITE_EVERY_S = 0
    gc.freeze()


@cache
def _command(seed):
    """One command serves all mirrors, because it remembers how long a run takes."""
    return Command(None, random.Random(seed), [])


def _launch(seed, folder, words, spared):
    command = _command(seed)
    command.root = folder
    command.words = ["copy", *words] if spared else ["copy", *words, "--follow"]
    if command.is_killed(spared=spared) == spared:
        raise Violation(f"The run has ended unexpectedly: {(folder / 'output').read_text()}")
    return command.phase


class Rounds:
    def __init__(self, root, rng, server, launcher, kind):
        self._root = root
        self._rng = rng
        self._server = server
        self._launcher = launcher
        self._kind = kind
        self._seed = rng.random()

    def kill(self, rounds):
        """Return the kills by when they came."""
        kills = Counter()
        for done in range(0, rounds, KILLS_PER_MIRROR):
            folder = self._root / str(done)
            folder.mkdir()
            with closing(self._kind(folder, self._rng, self._server.create_database())) as mirror:
                if done == 0:
                    self._finish(mirror, folder)  # This measures when the kills must come.
                for _ in range(min(KILLS_PER_MIRROR, rounds - done)):
                    kills[self._kill_once(mirror, folder)] += 1
                self._finish(mirror, folder)
        return kills

    def _kill_once(self, mirror, folder):
        mirror.change()
        run = self._launcher.submit(_launch, self._seed, folder, mirror.words, False)
        for _ in range(2):
            if wait([run], self._rng.uniform(0, 0.3)).not_done:
                mirror.change()
        phase = run.result()
        mirror.check(finished=False)
        return phase

    def _finish(self, mirror, folder):
        mirror.change()
        self._launcher.submit(_launch, self._seed, folder, mirror.words, True).result()
        mirror.check(finished=True)


def build(options, stack, root, rng):
    if options.spark:
        sys.exit("A copy does not use Spark.")
    _preload()
    launcher = ProcessPoolExecutor(1, multiprocessing.get_context("fork"))
    stack.enter_context(launcher).submit(int).result()
    server = stack.enter_context(PostgresService(settings=SETTINGS))
    return Rounds(root, rng, server, launcher, MIRRORS[options.mirror])


if __name__ == "__main__":
    parser = argparse.ArgumentParser(prog="python -m tests.kill.lake_mirrors", description=__doc__)
    parser.add_argument("mirror", choices=MIRRORS)
    story.main(parser, build)
