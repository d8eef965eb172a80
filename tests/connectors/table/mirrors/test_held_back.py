"""A mirror that waits or ends says how much of the server's log its slot holds back."""

import re

import pytest

from tests.connectors.table.mirrors.slot.test_outages import following
from tests.connectors.table.mirrors.slot.test_stream import until
from tests.proxy import Proxy
from windowed import RetryPolicy
from windowed_base.messages.errors import KitError

HELD_MB = "SELECT (pg_current_wal_flush_lsn() - restart_lsn) / 1e6 FROM pg_replication_slots"


def test_a_job_that_never_reaches_its_target_tells_once_and_at_its_end(
    mirror, postgresql_url, monkeypatch, caplog, tell
):
    def told():
        return re.findall(r"holds back ([\d.]+) MB .* until the job (\w+)", caplog.text)

    monkeypatch.setattr("windowed.monitoring.held_back.FIRST_AFTER_S", 0)
    monkeypatch.setattr("windowed.monitoring.held_back._ANSWER_AFTER_STOP_S", 60)
    monkeypatch.setattr("windowed.monitoring.held_back._ANSWER_S", 60)
    monkeypatch.setattr("windowed.monitoring.monitor.LOOK_EVERY_S", 0.01)
    retry = RetryPolicy(request_timeout_s=0, max_pause_s=0.05, run_attempts=None)
    with Proxy(postgresql_url) as proxy:
        mirror.target = proxy.url
        mirror.run()
        assert "holds back" not in caplog.text
        mirror.change("INSERT INTO orders VALUES (1, '', repeat('x', 3000000))")
        proxy.refusing = True
        with following(mirror, retry=retry):
            until(told)
            attempts = proxy.connections
            until(lambda: proxy.connections > attempts + 3)
        with pytest.raises(KitError):
            mirror.pipeline(retry=retry).run(None, progress=False)
        assert [verb for _, verb in told()] == ["goes", "runs", "runs"]
        assert 3 <= float(told()[0][0]) <= float(mirror.change(HELD_MB)[0][0]) + 0.05
        proxy.refusing = False
        tell("detach", "changes", "--apply")
    assert mirror.created() == []


def test_a_source_that_does_not_answer_does_not_keep_the_job_from_ending(mirror, caplog):
    with Proxy(mirror.source) as proxy:
        mirror.source = proxy.url
        with following(mirror) as run:
            until(lambda: run.progress.windows_run)
            proxy.refusing = True
    assert "holds back an unknown amount" in caplog.text
