"""The history of a real table."""

from jdbc_sink import JdbcSink, history
from tests.connectors.table.gear import ask
from tests.connectors.table.mirrors.gear import LARGE


def test_a_history_has_each_committed_state(mirror):
    for statement in (
        f"INSERT INTO orders VALUES (1, 'new', repeat('x', {LARGE})), (3, 'other', NULL)",
        "UPDATE orders SET state = state",
        "BEGIN; UPDATE orders SET state = 'unseen'; UPDATE orders SET state = 'paid'; COMMIT",
        "UPDATE orders SET id = 2 WHERE id = 1",
        "BEGIN; TRUNCATE orders; INSERT INTO orders VALUES (3, 'paid', NULL); COMMIT",
    ):
        mirror.change(statement)
        sink = JdbcSink(mirror.target, tables={"orders": history()})
        mirror.pipeline(sinks={"copy": sink}).run(progress=False)
    query = "SELECT id, state, length(body), valid_to IS NULL FROM orders ORDER BY id, valid_from"
    assert ask(mirror.target, query) == [
        (1, "new", LARGE, False),
        (1, "paid", LARGE, False),
        (2, "paid", LARGE, False),
        (3, "other", None, False),
        (3, "paid", None, True),
    ]
