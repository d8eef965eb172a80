"""A mirror follows all migrations of Wagtail, with rows in its tables, kills and no operator."""

import os
import random
import subprocess
import sys
import time
import venv
from contextlib import closing
from pathlib import Path

import pytest

from tests import servers
from tests.connectors.table.mirrors.conftest import logical, source  # noqa: F401 (fixtures)
from tests.kill.any_rows import Writer, check_equal
from tests.spark_versions import install

pytestmark = [pytest.mark.kill, pytest.mark.soak]
PACKAGES = ("wagtail==8.0.1", "django==5.2.*", "psycopg[binary]")
# A later copy would hide what an earlier migration has done wrong.
CHECK_EVERY = 30
HANGS_AFTER_S = 300
# These migrations fail if the table has rows.
EMPTY_UNTIL = {
    "wagtailsearch.0006": "wagtailsearch_indexentry",
    "wagtailsearchpromotions.0005": "wagtailsearchpromotions_searchpromotion",
}


@pytest.fixture(scope="module")
def python(tmp_path_factory):
    """The interpreter of an environment that has Wagtail."""
    folder = tmp_path_factory.mktemp("wagtail")
    venv.create(folder, symlinks=True)
    assert install(folder / "bin/python", PACKAGES)
    return folder / "bin/python"


def migrations(python, url):
    """Yield the name of each migration when it has been committed."""
    command = [python, "-I", Path(__file__).with_name("wagtail_site.py"), url]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with subprocess.Popen(command, **pipes) as site:
        for name in site.stdout:
            yield name.strip()
            print(file=site.stdin, flush=True)
    assert site.returncode == 0


class Job:
    """The command, in processes of its own. The file `output` has all that they have printed."""

    def __init__(self, folder, source_url, target_url):
        self._folder, self._process = folder, None
        self._words = ["copy", source_url, target_url, "--changes", "--table", "public.*"]
        # The saved job has no passwords.
        self._variables = os.environ | {
            "WINDOWED_SOURCE": source_url,
            "WINDOWED_TARGET": target_url,
        }
        self.kills = 0

    def _start(self, *words):
        with (self._folder / "output").open("a") as output:
            command = [sys.executable, "-m", "windowed", *words]
            return subprocess.Popen(
                command, cwd=self._folder, env=self._variables, stdout=output, stderr=output
            )

    @property
    def output(self):
        return (self._folder / "output").read_text()

    def newest_window(self):
        paths = self._folder.glob(".windowed/*/log/windows/[0-9]*")
        return max((path.name for path in paths), default="")

    def follow_beyond(self, window):
        """Start the job unless it runs, and wait until it has logged a later window."""
        self._process = self._process or self._start(*self._words, "--follow", "--every", "0")
        deadline = time.monotonic() + HANGS_AFTER_S
        while self.newest_window() <= window:
            assert self._process.poll() is None, self.output[-4000:]
            assert time.monotonic() < deadline, self.output[-4000:]
            time.sleep(0.005)

    def kill(self):
        process, self._process = self._process, None
        if process is not None:
            assert process.poll() is None, self.output[-4000:]
            process.kill()
            process.wait()
            self.kills += 1

    def _run(self, *words):
        start = len(self.output)
        assert self._start(*words).wait() == 0, self.output[start:]
        return self.output[start:]

    def catch_up(self):
        self.kill()
        self._run(*self._words)

    def compare(self):
        [path] = self._folder.glob(".windowed/*/job.py")
        return self._run("compare", str(path))

    def close(self):
        if self._process is not None:
            self._process.kill()
            self._process.wait()


@pytest.mark.parametrize("database", ["duckdb", "postgresql"])
def test_a_mirror_follows_migrations(request, python, source, tmp_path, database):  # noqa: F811
    target = f"duckdb:///{tmp_path}/copy.duckdb"
    if database == "postgresql":
        target = request.getfixturevalue("postgresql_url")
    rng = random.Random(database)
    with (
        servers.connect(source) as connection,
        closing(Job(tmp_path, source, target)) as job,
        closing(migrations(python, source)) as names,
    ):
        # Not all random rows suit Wagtail's migrations of data. Those of this seed do.
        writer = Writer(random.Random(1), spared=["django_migrations", *EMPTY_UNTIL.values()])
        down_for, window = 0, ""
        for number, name in enumerate(names, 1):
            print(number, name)
            writer.spared.discard(EMPTY_UNTIL.get(name.partition("_")[0]))
            writer.write(connection, others=3)
            if number % CHECK_EVERY == 0:
                job.catch_up()
                check_equal(source, target)
            elif down_for:
                down_for -= 1
            else:
                job.follow_beyond(window)
                if rng.random() < 0.15:
                    time.sleep(rng.uniform(0, 0.3))
                    job.kill()
                    down_for = rng.choice([0, 0, 1, 3])
            window = job.newest_window()

        job.catch_up()
        counts = check_equal(source, target)
        window = job.newest_window()
        writer.write(connection, others=len(counts))
        job.follow_beyond(window)
        job.compare()  # The job holds the slot, and has changes under way.
        job.catch_up()
        counts = check_equal(source, target)
        assert job.compare().count("equals its source") == len(counts)

    print(f"{number} migrations, {job.kills} kills, {len(counts)} tables, {writer.counts}")
    assert counts["django_migrations"] >= number > 150
    assert all(counts.values()), counts
    assert job.kills > 15
    assert min(writer.counts[verb] for verb in ("INSERT", "UPDATE", "DELETE")) > 200
