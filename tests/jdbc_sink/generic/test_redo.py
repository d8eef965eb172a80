"""`windowed redo` on databases that the sink does not know by name."""

from tests.windowed.commands.test_redo import Shop, times


def test_past_windows_are_replaced(other, tmp_path, capsys):
    shop = Shop(tmp_path, "sqlite", capsys)
    shop.db = other
    shop.run()
    shop.command("redo 1..2 --apply")
    shop.command("redo 2 --apply", times(3))
    shop.has(2, 3, 1)
