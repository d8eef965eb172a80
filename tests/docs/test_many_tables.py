"""docs/tasks/many_tables.md: the program after its opening runs."""

from tests.docs.blocks import module_of
from tests.windowed_addons.routing.places import Deltas
from tests.windowed_copy.gear import FIRST
from tests.windowed_copy.test_many_tables import fill


def test_the_example_fills_both_tables(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    fill("sqlite:///shop.db", "orders", "users")
    module_of("tasks/many_tables.md", with_opening=False)
    assert Deltas(tmp_path).rows("orders") == Deltas(tmp_path).rows("users") == FIRST
