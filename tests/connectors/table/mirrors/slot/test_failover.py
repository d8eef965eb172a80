"""A standby that has synchronised the slot is promoted. That needs PostgreSQL 17 or later."""

import tempfile
from pathlib import Path

import pytest

from connectors.table.errors import ChangesLost
from tests import servers
from tests.connectors.table.gear import ask
from tests.connectors.table.mirrors.gear import Mirror
from tests.connectors.table.mirrors.slot.test_outages import following
from tests.connectors.table.mirrors.slot.test_stream import insert, until
from tests.server_versions import from_conda_forge
from windowed import forever
from windowed.testing.services import PostgresService

pytestmark = pytest.mark.soak
SETTINGS = servers.QUICK_POSTGRESQL | {"wal_level": "logical", "autovacuum": "off"}
PLACE = "SELECT confirmed_flush_lsn FROM pg_replication_slots WHERE failover AND NOT temporary"


class Standby(PostgresService):
    def __init__(self, primary):
        settings = SETTINGS | {"hot_standby_feedback": "on", "sync_replication_slots": "on"}
        super().__init__(programs=primary.program.parent, settings=settings)
        self.primary, self.password = primary, primary.password

    def _initialize(self):
        options = ["--write-recovery-conf", "--create-slot", "--slot=standby", "--checkpoint=fast"]
        program = self.program.with_name("pg_basebackup")
        self._set_up(program, "--no-sync", "-d", self.primary.url, "-D", self.data, *options)

    def synchronise(self, mirror):
        """A standby keeps its copy of a slot only once the slot has passed the copy's start."""

        def is_kept():
            mirror.change("UPDATE orders SET id = id", "SELECT pg_log_standby_snapshot()")
            mirror.change("UPDATE orders SET id = id")
            mirror.run()
            return ask(self.url, PLACE)

        until(is_kept)


@pytest.fixture(scope="module")
def programs(postgresql, outside):
    if int(ask(postgresql.url, "SHOW server_version_num")[0][0]) >= 170_000:
        yield postgresql.program.parent
        return
    with tempfile.TemporaryDirectory(prefix="windowed-programs-") as folder:
        # Under root, the servers run as another user.
        Path(folder).chmod(0o755)
        assert from_conda_forge("postgresql", f"{folder}/newest")
        yield f"{folder}/newest/bin"


@pytest.fixture
def standby(programs):
    with (
        PostgresService(programs=programs, settings=SETTINGS) as primary,
        Standby(primary) as found,
    ):
        yield found


@pytest.fixture
def mirror(standby, tmp_path):
    """Its URL names both servers."""
    primary = standby.primary
    ask(primary.url, "CREATE TABLE orders (id int PRIMARY KEY)", insert(0))
    both = primary.url.replace(f":{primary.port}/", f":{primary.port},127.0.0.1:{standby.port}/")
    found = Mirror(both, f"sqlite:///{tmp_path}/copy.db", tmp_path / "log")
    found.change = lambda *each: ask((primary if primary.server.alive else standby).url, *each)
    return found


def test_a_running_job_goes_on_at_the_promoted_standby(standby, mirror):
    setting = "ALTER SYSTEM SET synchronized_standby_slots = 'standby'"
    mirror.change(setting, "SELECT pg_reload_conf()")
    mirror.run()
    mirror.change(insert(1), insert(2))
    standby.synchronise(mirror)
    run = mirror.pipeline().start(None, until=forever(), progress=False)
    try:
        mirror.change(insert(3))
        until(lambda: run.progress.records == 1)
        standby.primary.server.kill()
        ask(standby.url, "SELECT pg_promote()")
        mirror.change("DELETE FROM orders WHERE id = 1", insert(4))
        until(lambda: run.progress.records >= 3)
    finally:
        run.stop()
        assert run.wait().records == 3
    assert mirror.check() == [(0,), (2,), (3,), (4,)]


@pytest.mark.parametrize("is_on_source", [False, True])
def test_a_standby_keeps_the_slot_of_a_mirror_without_changes(
    programs, tmp_path, monkeypatch, is_on_source
):
    def is_kept():
        ask(primary.url, "INSERT INTO other VALUES (1)", "SELECT pg_log_standby_snapshot()")
        return ask(standby.url, PLACE)

    monkeypatch.setattr("connectors.table.mirrors.slot.idle._EVERY_S", 0.5)
    monkeypatch.setattr("connectors.table.mirrors.input._IDLE_BYTES", 2**40)
    with PostgresService(programs=programs, settings=SETTINGS) as primary:
        ask(primary.url, "CREATE TABLE orders (id int PRIMARY KEY); CREATE TABLE other (id int)")
        target = primary.create_database() if is_on_source else f"sqlite:///{tmp_path}/copy.db"
        mirror = Mirror(primary.url, target, tmp_path / "log")
        mirror.run()
        mirror.change("INSERT INTO other VALUES (1)")
        with Standby(primary) as standby:
            with following(mirror):
                until(is_kept)
            ask(standby.url, "SELECT pg_promote()")
            assert ask(standby.url, PLACE)


def test_a_position_ahead_of_the_promoted_standby_stops_the_input(standby, mirror, tell):
    mirror.run()
    mirror.change(insert(1), insert(2))
    standby.synchronise(mirror)
    standby.server.stop()
    mirror.change(insert(3))
    mirror.check()
    standby.primary.server.kill()
    standby.server.start()
    ask(standby.url, "SELECT pg_promote()")
    # The new log passes the position, with a commit before it.
    mirror.change(insert(4), "SELECT pg_switch_wal()", insert(5))
    with pytest.raises(ChangesLost, match=r"(?s)after a failover.*--to beginning"):
        mirror.run()
    tell("reset", "changes", "--to", "beginning", "--apply")
    assert mirror.check() == [(0,), (1,), (2,), (4,), (5,)]
    mirror.change(insert(6))
    assert len(mirror.check()) == 6


@pytest.mark.parametrize("name", [None, "theirs"])
def test_an_older_slot_becomes_a_failover_slot_unless_it_is_an_administrators(
    standby, mirror, name
):
    mirror.change("SELECT pg_create_logical_replication_slot('theirs', 'pgoutput')")
    mirror.options = {"slot": name}
    mirror.run()
    [(slot,)] = (
        [(name,)] if name else mirror.change(PLACE.replace("confirmed_flush_lsn", "slot_name"))
    )
    with servers.connect(f"{standby.primary.url}?replication=database") as connection:
        connection.execute(f"ALTER_REPLICATION_SLOT {slot} (FAILOVER false)")
    mirror.change(insert(1))
    assert len(mirror.check()) == 2
    assert len(mirror.change(PLACE)) == (name is None)
