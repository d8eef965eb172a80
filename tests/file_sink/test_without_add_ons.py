"""FileSink and FileState need no add-on, and a job that does need one stops without it."""

import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest

import file_sink
from file_sink import FileSink
from tests.file_sink.bench import Bench, words
from windowed import Protection

IMPORTS = """
import sys
from file_sink import FileSink, FileState

FileSink("out")
FileState("state", schema="word string, n long")
add_ons = {"windowed_addons", "copies", "jobs", "mirrors", "ownership", "routing"}
print([name for name in sys.modules if add_ons.intersection(name.split("."))])
"""


def hide_add_ons(monkeypatch):
    for name in ("file_sink.copies", "file_sink.ownership", "windowed_addons.routing"):
        for loaded in [module for module in sys.modules if module.startswith(f"{name}.")]:
            monkeypatch.delitem(sys.modules, loaded)
        monkeypatch.setitem(sys.modules, name, None)


def test_the_constructors_import_no_add_on(tmp_path):
    root = Path(file_sink.__file__).parents[1]
    code = f"import sys; sys.path.insert(0, {str(root)!r}){IMPORTS}"
    done = subprocess.run(
        [sys.executable, "-c", code], cwd=tmp_path, capture_output=True, text=True, check=False
    )
    assert done.stdout == "[]\n", done.stderr


@pytest.mark.parametrize(("mode", "file_count"), [("append", 3), ("overwrite", 1)])
def test_a_folder_is_written_without_the_add_ons_and_then_with_them(tmp_path, mode, file_count):
    with pytest.MonkeyPatch.context() as patch:
        hide_add_ons(patch)
        bench = Bench(tmp_path / "out", mode=mode)
        bench.publish(words(("a", 1)))
        window = bench.hold(words(("b", 2)))
        bench.die()
        bench.sink.committed(window.id)
    bench.die()
    [target] = bench.sink.survey_targets()
    assert target.has_own_rows
    bench.publish(words(("c", 3)))
    assert sum(name.endswith(".parquet") for name in bench.published()) == file_count


def test_a_protected_job_stops_without_its_guard(tmp_path, monkeypatch):
    bench = Bench(tmp_path / "out", mode="overwrite")
    context = replace(bench.sink._opened().folder.context, protection=Protection())
    hide_add_ons(monkeypatch)
    with pytest.raises(ModuleNotFoundError, match=r"file_sink\.ownership"):
        bench.sink.open(context)


def test_a_template_is_not_taken_for_a_folder_without_routing(tmp_path, monkeypatch):
    hide_add_ons(monkeypatch)
    with pytest.raises(ModuleNotFoundError, match=r"windowed_addons\.routing"):
        FileSink(tmp_path / "{table}")
