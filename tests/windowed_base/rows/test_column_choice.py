"""Frames of changes keep their meaning when columns are excluded and renamed."""

import pyarrow
import pytest

from windowed_addons.mirrors.changes import with_change_columns
from windowed_base.messages.errors import BadArgument
from windowed_base.rows.column_choice import ColumnChoice

ROWS = pyarrow.table({name: [1, 2, 3, 4] for name in ("id", "a", "b", "_pin")})
UNCHANGED = [["a"], ["_pin", "b"], None, ["a", "_pin", "b"]]
CHANGES = with_change_columns(ROWS, ["id"], ["update"] * 4, range(4), None, UNCHANGED)


@pytest.mark.parametrize("start", range(5))
def test_the_key_and_the_unchanged_columns_follow(start):
    chosen = ColumnChoice("_*", {"id": "no", "a": "b", "b": "a"}).apply("t", CHANGES[start:])
    assert chosen.column_names[:4] == ["no", "b", "a", "_op"]
    assert chosen["_unchanged"].to_pylist() == [["b"], ["a"], None, ["b", "a"]][start:]
    assert chosen["_key"].to_pylist() == [{"no": number} for number in (1, 2, 3, 4)][start:]


def test_the_key_of_changes_cannot_be_excluded():
    with pytest.raises(BadArgument, match=r"id of shop\.t is in the key"):
        ColumnChoice("t.id").apply("shop.t", CHANGES)
