"""Each test works in an empty folder that has one file to copy."""

import sys
from contextlib import closing

import pytest

from tests.connectors.kafka.broker import Broker
from tests.connectors.table.mirrors.conftest import logical, source  # noqa: F401 (fixtures)
from tests.windowed_copy.gear import Terminal, put


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", [*sys.path])
    monkeypatch.setattr("windowed.RetryPolicy.pause_s", lambda *_: 0)
    put("landing/a.csv", "id,item\n1,pen\n2,ink\n")


@pytest.fixture
def copy(capsys):
    return Terminal(capsys)


@pytest.fixture
def broker(kafka):
    with closing(Broker(kafka.bootstrap)) as found:
        yield found
