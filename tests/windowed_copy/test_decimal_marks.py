"""A column of numbers never becomes text in silence because a file's decimal mark is unclear."""

import re

import pytest

from tests.windowed_copy.gear import LITE, Terminal, put, rows

PRICES = f"prices/ {LITE} --table orders"


@pytest.mark.parametrize("mark", [".", ","])
@pytest.mark.parametrize("files", [[["4.125"]], [["1.5", "10.25"], ["4.125", "7"]]], ids=str)
def test_the_note_names_the_option_that_gives_numbers(files, mark, capsys):
    for number, amounts in enumerate(files):
        lines = "".join(f"pen;{amount.replace('.', mark)}\n" for amount in amounts)
        put(f"prices/{number}.csv", f"item;amount\n{lines}")
    copy = Terminal(capsys)
    copy(PRICES)
    assert f"'amount' is a string because '4{mark}125' in {len(files) - 1}.csv" in copy.said

    [option] = re.findall(rf"-s '?options\.decimal={re.escape(mark)}'?", copy.said)
    copy(f"{PRICES} {option} --start-over --apply")
    expected = sorted(("pen", float(amount)) for amounts in files for amount in amounts)
    assert rows(columns="item, amount") == expected
