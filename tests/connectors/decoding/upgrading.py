"""Upgrades a pipeline of JSON while one of its windows is logged, but not yet written."""

from datetime import date
from unittest.mock import patch

import pytest

from windowed import Pipeline
from windowed.testing import ListSink, ListStore

SCHEMA = "id int, born date"


def check_upgrade(source, send, planner, folder, capsys):
    """Version 0.4.0 refused days in a date. `planner` is the class that marks the input's plans."""
    stores = {"rows": ListStore(), "rejects": ListStore()}

    def run(transform):
        Pipeline(
            "job",
            inputs={"t": source(epoch_unit="ms", on_bad_record="set_aside")},
            transform=transform,
            sinks={name: ListSink(store) for name, store in stores.items()},
            log=folder / "log",
        ).run(progress=False)

    def send_days(*numbers):
        for number in numbers:
            send(number, b'{"id": %d, "born": 7000}' % number)

    send_days(1, 2)
    with (
        patch.object(planner, "_json_mark", return_value={}),
        pytest.raises(Exception, match="interrupted"),
    ):
        run(_interrupt)
    for number in 3, 4:
        send_days(number)
        run(_route)
    rows = [(row["id"], row["born"]) for row in ListSink(stores["rows"]).rows]
    assert rows == [(3, date(1989, 3, 2)), (4, date(1989, 3, 2))]
    assert len(ListSink(stores["rejects"]).rows) == 2
    assert capsys.readouterr().err.count("from this window on, JSON is read") == 1


def _route(t, t_rejects):
    return {"rows": t, "rejects": t_rejects}


def _interrupt(t, t_rejects):
    raise ValueError("interrupted")
