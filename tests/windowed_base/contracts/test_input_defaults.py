"""An input may leave out each method whose default can neither lose nor repeat rows."""

import pyarrow
import pytest

from windowed import BadArgument, Bounds, Input, InputIdentity, Part, Pipeline, Plan
from windowed.testing import InputContract, ListSink
from windowed_base.contracts import InputContext
from windowed_base.model.findings import Findings
from windowed_base.model.values import Lag
from windowlog.log import WindowLog

SCHEMA = pyarrow.schema([("n", pyarrow.int64())])


class Numbers(Input):
    """Has a number for each file in a folder."""

    def __init__(self, place):
        self.place = place

    def identity(self):
        return InputIdentity("numbers", str(self.place))

    def plan(self, after, bounds):
        start = after or 0
        end = min(start + 7, self.count(bounds))
        parts = [Part(str(number), {}) for number in range(start, end)]
        return Plan(tuple(parts), end)

    def read(self, plan, skips):
        skipped = {skip.part for skip in skips if skip.input == "source"}
        numbers = [int(part.id) for part in plan.parts if part.id not in skipped]
        return pyarrow.table({"n": numbers}, schema=SCHEMA)

    def verify(self, plan, skips):
        """A number cannot change."""

    def count(self, bounds):
        return len(list(self.place.iterdir()))


class Bounded(Numbers):
    def bounds(self):
        return Bounds(super().count(None))

    def count(self, bounds):
        return bounds.detail


def add_files(place, count):
    there = len(list(place.iterdir()))
    for number in range(there, there + count):
        (place / str(number)).touch()


class TestSubclass(InputContract):
    make = Bounded
    add = staticmethod(add_files)


@pytest.mark.parametrize("make", [Numbers, Bounded])
def test_each_row_arrives_once_and_every_plan_is_kept(make, tmp_path):
    place = tmp_path / "place"
    place.mkdir()
    sink = ListSink()
    for _ in range(2):
        add_files(place, 10)
        inputs = {"source": make(place)}
        pipeline = Pipeline("numbers", inputs=inputs, sinks={"out": sink}, log=tmp_path / "log")
        pipeline.run(None, progress=False)
    assert [row["n"] for row in sink.rows] == list(range(20))
    assert pipeline.read_window(None, 1)["source"]["n"].to_pylist() == list(range(7))


@pytest.mark.parametrize("to", ["beginning", "end", "3"])
def test_an_input_without_seek_is_not_moved(to, tmp_path):
    with pytest.raises(BadArgument, match=r"Define the method seek\(\)"):
        Numbers(tmp_path).seek(to, 7)


def test_the_contract_demands_verify_unless_the_rows_are_recorded(tmp_path):
    contract = InputContract()
    contract.make = unverified = type("Unverified", (Numbers,), {"verify": Input.verify})
    with pytest.raises(AssertionError, match="Define verify"):
        contract.test_it_verifies_what_it_has_not_recorded(tmp_path)
    contract.make = type("Recorded", (unverified,), {"is_recorded": True})
    contract.test_it_verifies_what_it_has_not_recorded(tmp_path)


@pytest.mark.parametrize("flag", ["sets_aside", "named_frames", "frames_vary"])
def test_read_is_needed_only_if_no_other_method_takes_its_place(flag):
    assert "read" in Input.undefined_methods(type("Own", (Input,), {})())
    undefined = Input.undefined_methods(type("Own", (Input,), {flag: True})())
    assert undefined == ["identity", "plan", "verify"]


@pytest.mark.parametrize("flag", [None, "is_consumed", "limits_deliveries"])
def test_a_check_reads_no_records_if_that_would_count_as_a_delivery(flag):
    source = type("Own", (Input,), {flag: True} if flag else {})()
    findings = Findings("numbers")
    may_plan = source.preflight(findings, None, Bounds(None))
    levels = [finding.level for finding in findings]
    assert (may_plan, levels) == ((False, ["unchecked"]) if flag else (True, []))


@pytest.mark.parametrize(
    ("lag", "leaves_backlog"),
    [
        (None, False),
        (Lag(records=0, bytes=0), False),
        (Lag(records=1), True),
        (Lag(bytes=1), True),
        (Lag(records=1, held_back="A file is still growing."), False),
    ],
)
def test_a_plan_leaves_a_backlog_if_unread_data_only_waits_for_its_turn(lag, leaves_backlog):
    source = type("Own", (Input,), {"lag_behind": lambda *_: lag})()
    assert source.leaves_backlog(Plan((), 7), Bounds(None)) is leaves_backlog


def test_a_context_without_a_recorder_does_not_pretend_to_keep_rows():
    context = InputContext(None, "source", WindowLog.in_memory().memory("source"), lambda _: ())
    with pytest.raises(NotImplementedError, match="without recorder="):
        context.recorder.record(SCHEMA.empty_table())
    with pytest.raises(NotImplementedError, match="without recorder="):
        context.recorder.rows(["piece"])
