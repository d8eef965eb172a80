"""Steps through the job's batches, kills its processes, and checks the tables at every step."""

import time
from collections import Counter

from tests.kill.source import Violation
from tests.kill.stream.job import AFTER_COMMIT, BEFORE_COMMIT, BEGIN, BETWEEN_SINKS
from tests.kill.stream.payments import Payments
from tests.kill.stream.processes import (
    CLUSTER,
    DRIVER,
    LOCAL,
    POLL_S,
    TIMEOUT_S,
    WORKER,
    Application,
)
from tests.servers import ask, connect, run

# The task's rows are committed, but Spark never hears of it and runs the task again.
TASK_COMMIT = "while a task commits its staged rows"
RANDOM = "at random"

# Whether `balances` and `payments` may have the running batch (1) or lack it (0). In a replay,
# they may have it from the start.
ALLOWED = {
    BEGIN: ((0, 1), (0, 1)),
    BEFORE_COMMIT: ((0,), (0,)),
    BETWEEN_SINKS: ((1,), (0,)),
    AFTER_COMMIT: ((1,), (1,)),
}
# Makes each COMMIT into a staging table wait while the harness has an advisory lock.
_GATE = """
CREATE FUNCTION pass_gate() RETURNS trigger LANGUAGE plpgsql SET lock_timeout = 0 AS $$
BEGIN PERFORM pg_advisory_xact_lock_shared(1); RETURN NULL; END $$;
CREATE FUNCTION add_gate() RETURNS event_trigger LANGUAGE plpgsql AS $$
DECLARE created text;
BEGIN
    FOR created IN SELECT object_identity FROM pg_event_trigger_ddl_commands()
        WHERE object_type = 'table' AND object_identity ~ 'windowed_stage_'
    LOOP
        EXECUTE 'CREATE CONSTRAINT TRIGGER gate AFTER INSERT ON ' || created
            || ' INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION pass_gate()';
    END LOOP;
END $$;
CREATE EVENT TRIGGER add_gate ON ddl_command_end WHEN TAG IN ('CREATE TABLE')
    EXECUTE FUNCTION add_gate()
"""
_AT_GATE = """
SELECT client_port FROM pg_stat_activity
WHERE wait_event = 'advisory' AND datname = current_database()
"""


class Harness:
    """One query and its database over many runs of the job. Close it after use."""

    def __init__(self, folder, url, rng):
        self._folder, self._url, self._rng = folder, url, rng
        self.payments = Payments(folder / "in", url, rng)
        self.kills = Counter()
        self.replays = 0
        self.batch_id = -1
        self._application = None
        self._paused_at = None
        self._feeding = True
        self._begun_s = self._deadline_s = 0.0
        self._batch_s = 1.0
        ask(url, _GATE)

    def kill(self, victim, moment):
        """Run the job until a live process of this kind has been killed at this moment."""
        self._continue(CLUSTER)
        if moment == RANDOM:
            self._kill_at_random(victim)
        elif moment == TASK_COMMIT:
            self._kill_at_gate(victim)
        else:
            while not (self._step() == moment and self._hit(self._application.find(victim))):
                pass
        self.kills[victim, moment] += 1
        if victim == DRIVER:
            paused_at = self._paused_at
            self.close()
            self._check(paused_at or BEGIN)

    def finish(self):
        """Let the job read the remaining input and stop, and check the result."""
        self._continue(LOCAL)
        self._feeding = False
        while self._step() != AFTER_COMMIT or self.batch_id < self.payments.batches - 1:
            pass
        self._application.line.send("continue")
        self._application.wait_for_clean_end()
        self.close()
        self._check(AFTER_COMMIT)
        query = "SELECT tablename FROM pg_tables WHERE tablename ~ '^windowed_stage_'"
        if left := ask(self._url, query):
            raise Violation(f"Staging tables were left behind: {left}")

    def close(self):
        if self._application is not None:
            self._application.close()
        self._application = self._paused_at = None

    def _continue(self, master, **options):
        self._deadline_s = time.monotonic() + TIMEOUT_S
        if self._application is None:
            self._feeding = True
            self._feed()
            self._application = Application(self._folder, self._url, master, **options)

    def _feed(self):
        """Keep exactly one file ahead of the job, so that batch n reads file n."""
        if self._feeding and self.payments.batches == self.batch_id + 1:
            self.payments.add_batch()

    def _step(self):
        """Let the job go on briefly. If it pauses, check the tables and return the moment."""
        line, explain = self._application.line, self._application.explain
        assert time.monotonic() < self._deadline_s, explain("The awaited moment never came.")
        if self._paused_at:
            self._paused_at = None
            line.send("continue")
        if not line.poll(POLL_S):
            return None
        try:
            self._paused_at, batch_id = line.recv()
        except EOFError:
            raise Violation(explain("The job ended by itself.")) from None
        if self._paused_at == BEGIN:
            self.replays += batch_id == self.batch_id
            self.batch_id, self._begun_s = batch_id, time.monotonic()
            self._feed()
        elif self._paused_at == AFTER_COMMIT:
            # A batch that waited for a new JVM says little about the next one.
            self._batch_s = min(time.monotonic() - self._begun_s, 2 * self._batch_s)
        self._check(self._paused_at)
        return self._paused_at

    def _check(self, moment):
        for table, allowed in zip(("balances", "payments"), ALLOWED[moment], strict=True):
            self.payments.check(table, *(self.batch_id + extra for extra in allowed))

    def _kill_at_random(self, victim):
        """Kill at some time in a batch. A Python worker is only killed while it computes."""
        while True:
            while self._step() != BEGIN:
                pass
            due_s = time.monotonic() + self._rng.uniform(0, self._batch_s)
            while self._step() != AFTER_COMMIT:
                found = self._application.find(victim) if time.monotonic() >= due_s else []
                if self._hit([each for each in found if each.busy or victim != WORKER]):
                    return

    def _kill_at_gate(self, victim):
        with connect(self._url) as gate:
            run(gate, "SELECT pg_advisory_lock(1)")
            while True:
                self._step()
                ports = {port for (port,) in run(gate, _AT_GATE)}
                workers = self._application.find(WORKER) if ports else []
                waiting = [each for each in workers if each.has_port(ports)]
                if waiting and self._hit(
                    waiting if victim == WORKER else self._application.find(victim)
                ):
                    return

    def _hit(self, processes):
        """Kill one of the processes, and confirm from Spark's checkpoint that a batch is open."""
        if not processes or not self._application.kill(self._rng.choice(processes)):
            return False
        checkpoint, name = self._folder / "checkpoint", str(self.batch_id)
        assert (checkpoint / "offsets" / name).exists(), f"Batch {name} has not begun."
        assert not (checkpoint / "commits" / name).exists(), f"Batch {name} has already ended."
        return True
