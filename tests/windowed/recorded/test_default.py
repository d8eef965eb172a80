"""Without `deterministic=`, a window has one result, and recording takes nothing from the job."""

import errno
import logging
import shutil
from itertools import product
from unittest import mock
from uuid import uuid4

import pyarrow
import pytest

from file_sink import FileState
from tests.windowed.jobs.queries import Query
from tests.windowed.recorded.shop import DiesAfter, arrive, ask, build, never, tickets
from tests.windowed.worlds import command
from windowed import FileInput, JdbcSink, Pipeline, write_once
from windowed.errors import DecisionRefused, KitError, RetryDiffers
from windowed.testing import Crash, ListSink, RowsInput, StorageState
from windowlog import WindowLog
from windowlog.recordings import Recordings
from windowlog.storage.memory import MemoryStorage

KINDS = ("input", "computed")


def shop(folder, transform=tickets, sinks=("a", "b"), deterministic=None, **options):
    return build(folder, transform, sinks, deterministic=deterministic, **options)


def die_after(sink, pipeline):
    with pytest.raises(Crash):
        pipeline.run(None, listeners=[DiesAfter(sink)])


def stamped(stamp):
    return lambda rows: rows.append_column("ticket", pyarrow.repeat(stamp, len(rows)))


@pytest.mark.parametrize("kinds", [*product(KINDS), *product(KINDS, KINDS)], ids="-".join)
@pytest.mark.parametrize("has_state", [False, True])
@pytest.mark.parametrize("deterministic", [None, True, False])
def test_what_is_recorded(tmp_path, kinds, has_state, deterministic):
    storage = MemoryStorage()

    def outputs(rows):
        return {
            f"s{at}": rows if kind == "input" else tickets(rows) for at, kind in enumerate(kinds)
        }

    def with_state(rows, state):
        return outputs(rows), state.replace(pyarrow.table({"total": [len(rows)]}))

    Pipeline(
        "shop",
        inputs={"rows": RowsInput([[(1,)]], schema="n bigint")},
        transform=with_state if has_state else outputs,
        sinks={f"s{at}": ListSink() for at in range(len(kinds))},
        state=FileState(tmp_path, schema="total bigint") if has_state else None,
        log=WindowLog(storage),
        deterministic=deterministic,
    ).run(None)
    computed = kinds.count("computed") + has_state
    expected = {
        None: computed if computed > 1 else 0,
        True: 0,
        False: computed + ("input" in kinds),
    }
    assert len(storage.within("rows").list()) == expected[deterministic]


def test_the_second_sink_gets_the_rows_of_the_first_whatever_the_job_says_by_then(tmp_path):
    for number, later in enumerate([None, True]):
        arrive(tmp_path, number)
        die_after("a", shop(tmp_path))
        shop(tmp_path, never, deterministic=later).run(None)
        assert ask(tmp_path, "b") == ask(tmp_path, "a") != []


def test_a_job_that_never_records_looks_for_no_decision_of_a_new_window(tmp_path):
    def job(name, transform, sinks):
        inputs = {"rows": RowsInput([[(1,)]], schema="n bigint")}
        sinks = {sink: ListSink() for sink in sinks}
        return Pipeline(name, inputs=inputs, transform=transform, sinks=sinks, log=tmp_path / name)

    with mock.patch.object(Recordings, "decision") as looked:
        job("sole", tickets, "a").run(None)
        job("copy", None, "ab").run(None)
        with job("own", None, "a").open(None) as run:
            window = run.next()
            run.hold(window, window.frames["rows"])
    looked.assert_not_called()


def test_an_archive_gets_its_rows_from_the_input_beside_recorded_sinks(tmp_path):
    def split(rows):
        made = tickets(rows)
        return {"a": made, "b": made, "c": rows}

    arrive(tmp_path, 1, 2)
    die_after("a", shop(tmp_path, split, "abc"))
    preview = shop(tmp_path, split, "abc").preview(None)
    with mock.patch.object(FileInput, "verify") as verify:
        shop(tmp_path, split, "abc").run(None)
    verify.assert_called_once()
    assert ask(tmp_path, "b") == ask(tmp_path, "a")
    assert preview["b"]["ticket"].to_pylist() == [ticket for _, ticket in ask(tmp_path, "b")]
    assert ask(tmp_path, "c", "SELECT * FROM out") == [(1,), (2,)]


def test_a_transform_that_fails_beside_a_decision_is_corrected_without_a_discard(tmp_path):
    def split(rows):
        return {"a": tickets(rows), "b": tickets(rows), "c": rows}

    arrive(tmp_path, 1)
    die_after("a", shop(tmp_path, split, "abc"))
    with pytest.raises(ZeroDivisionError):
        shop(tmp_path, lambda rows: 1 / 0, "abc").run(None)
    assert shop(tmp_path, split, "abc").run(None).windows_run == 1


def test_a_new_sink_gets_the_rows_of_the_present_transform(tmp_path):
    arrive(tmp_path, 1)
    shop(tmp_path, stamped("old"), keep=5).run(None)
    with_c = f"{__name__}:shop({str(tmp_path)!r}, sinks='abc', keep=5)"
    assert command("adopt", with_c, "c", "--from", "1", "--apply") == 0
    shop(tmp_path, stamped("new"), "abc", keep=5).run(None)
    assert [ask(tmp_path, sink) for sink in "abc"] == [[(1, "old")], [(1, "old")], [(1, "new")]]


def test_refused_rows_are_discarded_by_the_printed_command(tmp_path):
    arrive(tmp_path, 1)
    ask(tmp_path, "a", "CREATE TABLE out (n bigint, ticket text CHECK (ticket = 'good'))")
    with pytest.raises(DecisionRefused, match=r"windowed discard .* 1"):
        shop(tmp_path, stamped("bad")).run(None)
    assert command("discard", f"{__name__}:shop({str(tmp_path)!r})", "1", "--apply") == 0
    shop(tmp_path, stamped("good")).run(None)
    assert ask(tmp_path, "a") == ask(tmp_path, "b") == [(1, "good")]


def remember(rows, state):
    return tickets(rows), state.change(put=rows)


def counting(folder, transform=remember):
    state = FileState(f"{folder}/state", schema="n bigint", key="n")
    return shop(folder, transform, "a", state=state)


def test_a_lost_recording_that_only_the_state_needs_can_be_discarded(tmp_path):
    arrive(tmp_path, 1)
    die_after("a", counting(tmp_path))
    shutil.rmtree(tmp_path / "log/rows")
    with pytest.raises(KitError, match="is missing"):
        counting(tmp_path).run(None)
    assert command("discard", f"{__name__}:counting({str(tmp_path)!r})", "1", "--apply") == 0
    counting(tmp_path).run(None)
    assert counting(tmp_path).read_state(None)["n"].to_pylist() == [1]


def test_a_state_is_rebuilt_without_the_transform_and_without_a_second_line(tmp_path, caplog):
    arrive(tmp_path, 1)
    die_after("a", counting(tmp_path))
    job = counting(tmp_path, lambda rows, state: never(rows))
    with caplog.at_level(logging.INFO):
        job.run(None)
    assert job.read_state(None)["n"].to_pylist() == [1]
    assert "replaying window 1" in caplog.text
    assert "committed window 1 in" not in caplog.text


def test_a_recorded_state_is_not_saved_before_its_checkpoint_is_due(tmp_path):
    saved_counts = []

    def remember_and_look(rows, state):
        saved_counts.append(len(store.checkpoints()))
        return remember(rows, state)

    store = StorageState("n bigint", key="n")
    Pipeline(
        "shop",
        inputs={"rows": RowsInput([[(1,)], [(2,)]], schema="n bigint")},
        transform=remember_and_look,
        sinks={"a": ListSink()},
        state=store,
        log=tmp_path / "log",
        checkpoint_every=9,
        deterministic=False,
    ).run(None)
    assert saved_counts == [0, 0]


def test_a_state_with_another_key_is_rebuilt_by_the_present_transform(tmp_path):
    def job(key, day):
        def put(rows, state):
            return tickets(rows), state.change(put=rows.append_column("day", [[day] * len(rows)]))

        state = FileState(tmp_path / "state", schema="n bigint, day string", key=key)
        return shop(tmp_path, put, "a", state=state, keep=9)

    arrive(tmp_path, 1)
    job(["n"], "any").run(None)
    job(["n", "day"], "monday").run(None)
    assert job(["n", "day"], "").read_state(None).to_pylist() == [{"n": 1, "day": "monday"}]


def test_a_state_that_its_recording_does_not_fit_is_saved_after_each_window(tmp_path):
    seen = []

    def put(rows, state, window):
        seen.append(window.id)
        if seen == [1, 2, 1, 2]:
            raise Crash
        return tickets(rows), state.change(put=rows.append_column("day", [["mon"] * len(rows)]))

    def job(*key):
        state = FileState(tmp_path / "state", schema="n bigint, day string", key=list(key))
        return shop(tmp_path, put, "a", state=state, keep=9)

    for number in (1, 2):
        arrive(tmp_path, number)
        job("n").run(None)
    with pytest.raises(Crash):
        job("n", "day").run(None)
    job("n", "day").run(None)
    assert seen[4:] == [2]


@pytest.mark.parametrize(("deterministic", "computed"), [(None, [2]), (True, [1, 2])])
def test_a_state_is_saved_at_once_after_an_unrecorded_window(tmp_path, deterministic, computed):
    seen = []

    def archive(rows, state, window):
        seen.append(window.id)
        if seen == [1, 2]:
            raise Crash
        return rows, state.change(put=rows)

    def job():
        return Pipeline(
            "shop",
            inputs={"rows": RowsInput([[(1,)], [(2,)]], schema="n bigint")},
            transform=archive,
            sinks={"a": JdbcSink(f"sqlite:///{tmp_path}/a.db", table="out")},
            state=FileState(tmp_path / "state", schema="n bigint", key="n"),
            log=tmp_path / "log",
            deterministic=deterministic,
        )

    with pytest.raises(Crash):
        job().run(None)
    job().run(None)
    assert seen[2:] == computed


# ----------------------------------------------------------------------------
# Streams and batch jobs


def test_a_stream_records_in_its_checkpoint_until_all_sinks_have_committed(tmp_path):
    query, sinks = Query(tmp_path), {"a": ListSink(), "b": ListSink()}
    with pytest.raises(Crash):
        query.write(1, 2, sinks=sinks, transform=tickets, listeners=[DiesAfter("a")])
    assert list(query.checkpoint.glob("windowed/recordings/*/rows/0*"))
    query.write(sinks=sinks, transform=never)
    assert sinks["b"].rows == sinks["a"].rows != []
    assert not list(query.checkpoint.glob("windowed/recordings/*/*/0*"))


@pytest.mark.parametrize(
    "options", [{}, {"transform": tickets, "deterministic": True}], ids=["unchanged", "promised"]
)
def test_a_stream_records_nothing_without_need(tmp_path, options):
    query = Query(tmp_path)
    query.write(1, sinks={"a": ListSink(), "b": ListSink()}, **options)
    assert not (query.checkpoint / "windowed/recordings").exists()


def test_a_stream_goes_on_unrecorded_in_a_checkpoint_without_links(tmp_path, monkeypatch, capsys):
    def refuse(*_paths, **_options):
        raise PermissionError(errno.EPERM, "Operation not permitted")

    monkeypatch.setattr("os.link", refuse)
    sinks = {"a": ListSink(), "b": ListSink()}
    Query(tmp_path).write(1, sinks=sinks, transform=tickets)
    assert sinks["b"].rows == sinks["a"].rows != []
    assert "pass record_in=" in capsys.readouterr().err


def ticketed(*numbers):
    return pyarrow.table({"n": numbers, "ticket": [uuid4().hex for _ in numbers]})


@pytest.mark.parametrize("mode", ["append", "overwrite"])
def test_a_retry_with_other_rows_stops_while_a_sink_lacks_the_run(tmp_path, mode):
    def write(rows, **options):
        sinks = {n: JdbcSink(f"sqlite:///{tmp_path}/{n}.db", table="out", mode=mode) for n in "ab"}
        return write_once(rows, "shop", run=1, sinks=sinks, **options)

    first = ticketed(1, 2)
    with pytest.raises(Crash):
        write(first, listeners=[DiesAfter("a")])
    with pytest.raises(RetryDiffers, match=r"(?s)other values or types in ticket.*record_in="):
        write(ticketed(1, 2))
    assert list(write(first).written) == ["b"]
    assert ask(tmp_path, "b") == ask(tmp_path, "a")


def test_record_in_alone_lets_such_a_retry_complete_the_run(tmp_path):
    sinks = {"a": ListSink(), "b": ListSink()}
    options = {"run": 1, "sinks": sinks, "record_in": tmp_path}
    with pytest.raises(Crash):
        write_once(ticketed(1, 2), "shop", listeners=[DiesAfter("a")], **options)
    write_once(ticketed(1, 2), "shop", **options)
    assert sinks["b"].rows == sinks["a"].rows != []
