"""A ChangeInput declares its columns' types as a TableInput does."""

import pytest

from connectors.table.databases.parts import columns as source_columns
from tests.connectors.table.test_declared import types_of


@pytest.mark.parametrize("is_new", [True, False])
def test_only_a_job_that_began_with_declarations_has_them(mirror, monkeypatch, is_new):
    def transform(orders):
        found.append(types_of(orders.drop_columns(["state", "body"]).schema)[:2])
        return {"copy": {"orders": orders}}

    found, mirror.sink_options = [], {"evolve": "add_columns"}
    mirror.change("INSERT INTO orders VALUES (1)")
    with monkeypatch.context() as earlier:
        if not is_new:
            earlier.setattr(source_columns, "with_declared", lambda field, _: field)
        mirror.run(transform=transform)
    mirror.change("ALTER TABLE orders ADD token uuid", "INSERT INTO orders VALUES (2)")
    mirror.run(transform=transform)
    expected = [["bigint", None], ["bigint", "uuid"]] if is_new else [[None, None]] * 2
    assert [found[0], found[-1]] == expected
