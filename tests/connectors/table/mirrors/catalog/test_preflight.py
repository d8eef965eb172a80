"""A check makes no slot or publication, and names the rights that they need."""

from uuid import uuid4

from connectors.table import ChangeInput
from tests.connectors.table.mirrors.conftest import SLOTS
from tests.windowed.snapshots import agreed, ask, dump, files, texts
from windowed import Pipeline
from windowed.testing import ListSink


def test_check_and_run_agree_through_the_life_of_a_slot(mirror, source, tmp_path):
    def snapshot():
        return dump(source), files(tmp_path)

    ask(source, "INSERT INTO orders VALUES (1, 'new', '')")
    assert "1 row for" in texts(agreed(mirror.pipeline(), snapshot), "ok")
    ask(source, "UPDATE orders SET state = 'paid'")
    assert agreed(mirror.pipeline(), snapshot).ok
    ask(source, SLOTS)
    assert "does not exist any more" in texts(agreed(mirror.pipeline(), snapshot))


def test_all_missing_rights_are_named(mirror, source, tmp_path):
    role = f"u{uuid4().hex[:12]}"
    ask(source, f"CREATE ROLE {role}")
    changes = ChangeInput(f"{source}?options=-crole%3D{role}", tables=["orders"], publication="p")
    job = Pipeline("p", inputs={"in": changes}, sinks={"out": ListSink()}, log=tmp_path / "log")
    findings = agreed(job, lambda: dump(source))
    assert len(findings.errors) == 3
    ask(source, *(each.text.split(" run: ")[1].split(" [")[0] for each in findings.errors))
    assert agreed(job, lambda: dump(source)).ok
