"""The tools of `make mutate`. The mutants of the protocol are not tried here."""

import pytest

from tests.architecture.source import ROOT
from tests.mutate import trials
from tests.mutate.mutants import mutants_of
from tests.mutate.protocol import PROTOCOL

SOURCE = """
@dataclass(frozen=True)
class Log:
    last: int | None

    def purge(self, marks: Marks | None) -> int | None:
        logger.debug("Purging")
        marks.sync()
        return marks.old and self.last > marks.newest
"""


def test_calls_conditions_and_operators_are_mutated_but_declarations_are_not():
    original = set(SOURCE.splitlines())
    mutated = [set(mutant.mutated().splitlines()) for mutant in mutants_of("log.py", SOURCE)]
    assert sorted(line.strip() for lines in mutated for line in lines - original) == [
        "pass",
        "return marks.old",
        "return marks.old and self.last >= marks.newest",
        "return marks.old or self.last > marks.newest",
        "return self.last > marks.newest",
    ]


def test_a_mutant_keeps_its_name_when_other_lines_change():
    names = [mutant.name for mutant in mutants_of("log.py", SOURCE)]
    longer = {mutant.name for mutant in mutants_of("log.py", "start()\n" + SOURCE)}
    assert len(set(names)) == len(names)
    assert set(names) < longer


def test_the_protocols_files_and_their_nearest_tests_exist():
    for path, nearest in PROTOCOL.items():
        assert (ROOT / path).is_file()
        for start in nearest:
            assert any(ROOT.glob(f"{start}*")), start


@pytest.mark.slow
def test_a_mutant_is_caught_only_by_a_test_that_depends_on_it(tmp_path, monkeypatch):
    tests = tmp_path / "test_names.py"
    tests.write_text(
        "from windowlog.log import attempts_above_mark\n"
        "def test_below(): assert attempts_above_mark(['000000000001.json'], 2) == {}\n"
        "def test_at(): assert attempts_above_mark(['000000000002.json'], 2) == {2: 0}\n"
    )
    monkeypatch.setattr(trials, "ROOT", tmp_path)
    monkeypatch.setattr(trials, "_PYTEST", [w for w in trials._PYTEST if w != "--in-memory"])
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    monkeypatch.setenv("PYTEST_PLUGINS", "pytest_timeout")
    path = "windowlog/log.py"
    source = (ROOT / path).read_text()
    line = source.splitlines().index("        if window_id >= mark") + 1
    (mutant,) = [one for one in mutants_of(path, source) if one.lines[0] == line]
    facts = {"seconds": 0.1, "lines": {path: [line]}}
    below, at = "test_names.py::test_below", "test_names.py::test_at"
    assert trials.try_mutant(mutant, {below: facts})[0] is None
    assert trials.try_mutant(mutant, {below: facts, at: facts})[0] == at
