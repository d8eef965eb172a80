"""format_1.json holds an index and the next plan as the first release wrote them. Never edit it."""

import gzip
import json
from pathlib import Path

from tests.connectors.files.world import NAME
from windowed_base.contracts import InputContext
from windowed_base.model.values import Part, Plan


def test_a_released_index_and_plan_are_continued_after_a_restore_and_a_rotation(world):
    stored = json.loads(Path(__file__).with_name("format_1.json").read_text())
    logged = Plan(tuple(Part(*part) for part in stored["parts"]), stored["end"])
    memory = world.run.windows.memory(NAME)
    memory.save(1, bytes.fromhex(stored["index"]))
    world.write("a.log.1.gz", gzip.compress(b"one\ntwo\nthree\n"))
    world.write("b.log", "long line\n" * 1000 + "four\n")
    source = world.make()
    source.open(InputContext(None, NAME, memory, lambda _: [(2, logged)]))
    assert source.read(logged, ()).to_pylist() == [{"value": "two", "path": "a.log", "offset": 4}]
    rest = source.read(source.plan(logged.end, source.bounds()), ())
    assert sorted(rest["value"].to_pylist()) == ["four", "three"]
