"""A state keeps its keys while the backlog of a replication slot is read."""

from connectors import ChangeInput
from tests.connectors.table.gear import ask
from tests.windowed.state.test_pauses import check_backlog_with_a_kill


def test_keys_outlast_the_backlog_and_then_expire(source):
    def arrive(ids):
        ask(source, *(f"INSERT INTO events (id) VALUES ('{one}')" for one in ids))

    ask(source, "CREATE TABLE events (n serial PRIMARY KEY, id text)")
    check_backlog_with_a_kill(
        ChangeInput(source, tables="events", max_records_per_window=1), arrive
    )
