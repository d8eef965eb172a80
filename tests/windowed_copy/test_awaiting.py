"""A copy with --follow waits for the file that shows its source's format."""

import json
import os
import re
import signal
from contextlib import closing
from functools import partial
from http.client import HTTPConnection

import pytest

from tests.connectors.table.gear import ask
from tests.windowed_copy.gear import LITE, put
from windowed import drained

FOLLOW = f"empty/ {LITE} --table orders --follow"


@pytest.fixture
def at_pauses(monkeypatch):
    """A list of what happens in place of each pause."""
    steps = []
    os.mkdir("empty")
    monkeypatch.setattr("windowed_copy.awaiting.pause", lambda _: steps.pop(0)())
    monkeypatch.setattr("windowed_copy.command.forever", drained)
    return steps


def test_the_first_file_decides_the_format(copy, at_pauses):
    at_pauses += [lambda: None, partial(os.rmdir, "empty")]
    at_pauses.append(partial(put, "empty/a.jsonl", '{"id": 1}\n'))
    copy(FOLLOW)
    assert ask(LITE, "SELECT id FROM orders") == [(1,)]
    assert copy.said.count("There is no file at empty/ yet. The copy waits for one.") == 1
    assert "empty does not exist. The copy waits" in copy.said


def test_health_is_served_during_the_wait(copy, at_pauses, capsys):
    def ask_health():
        port = re.search(r"http://127.0.0.1:(\d+)", capsys.readouterr().err)[1]
        with closing(HTTPConnection("127.0.0.1", int(port))) as server:
            server.request("GET", "/health")
            assert json.load(server.getresponse())["state"] == "starting"

    at_pauses += [ask_health, partial(signal.raise_signal, signal.SIGTERM)]
    copy(f"{FOLLOW} --http 0")
    assert not at_pauses


def test_sigterm_ends_the_wait_and_leaves_nothing(copy, at_pauses):
    handler = signal.getsignal(signal.SIGTERM)
    at_pauses.append(partial(signal.raise_signal, signal.SIGTERM))
    copy(FOLLOW)
    assert "stopped before it began" in copy.said
    assert sorted(os.listdir()) == ["empty", "landing"]
    assert signal.getsignal(signal.SIGTERM) is handler


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        (f"mistyped/{FOLLOW}", "does not exist"),
        (f"{FOLLOW} --print", "No file was found"),
        (f"{FOLLOW} --start-over --apply", "No file was found"),
    ],
)
def test_what_is_not_awaited(copy, at_pauses, line, reason):
    assert reason in copy(line, 1)
