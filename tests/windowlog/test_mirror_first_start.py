"""Two drivers that start a new mirrored log at the same time."""

import pytest

from windowlog.storage import LocalStorage, mirrored


@pytest.mark.parametrize("required", [True, False])
def test_another_driver_may_pair_the_folder_between_the_reads_of_its_sides(
    tmp_path, monkeypatch, required
):
    def driver():
        sides = LocalStorage(tmp_path / "log"), LocalStorage(tmp_path / "mirror")
        return mirrored.MirroredStorage(*sides, required=required)

    def read_and_be_overtaken(storage):
        monkeypatch.undo()
        side = mirrored.read_side(storage)
        driver().create("first", b"1")
        return side

    monkeypatch.setattr(mirrored, "read_side", read_and_be_overtaken)
    driver().create("second", b"2")
    for side in ("log", "mirror"):
        assert LocalStorage(tmp_path / side).list() == ["first", "second"]
