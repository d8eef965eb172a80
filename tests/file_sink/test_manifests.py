"""The manifests by themselves. tests/windowed/search/ runs them through every interleaving."""

from dataclasses import replace
from unittest.mock import patch

import pytest

from file_sink.manifests import Manifest, Manifests, Overwrite, Rolled, RunCommit, Staged, WholeFile
from tests.file_sink.world import WatchedStorage
from windowed_base.clients import folders
from windowed_base.messages.errors import Fenced, FolderAway
from windowed_base.messages.waits import Waits
from windowed_base.model.wiring import Held, SinkIdentity
from windowlog.storage.local import LocalStorage
from windowlog.storage.memory import MemoryStorage


def open_chain(storage):
    return Manifests(storage, lambda evidence: Fenced(pipeline="files", evidence=evidence))


def at_window(window_id, run_id="run", **fields):
    """Return a move that leaves the sink's ledger at this window."""
    held = Held("log", window_id, f"digest {window_id}", run_id, SinkIdentity("out", "append"))
    return Manifest(0, "files", "out", {"out": held}, **fields)


def roll_up_at(window_id, **fields):
    return at_window(window_id, rolled=Rolled("twin", (), ()), **fields)


def redo_at(window_id, **fields):
    return at_window(window_id, past_window=1, replaces=True, redo=1, **fields)


def extend(storage, *moves):
    """Commit these moves as another driver, and return the last manifest."""
    chain = open_chain(storage)
    for move in moves:
        chain.move(chain.newest(), move)
    return chain.newest()


def pausing(storage, step, meanwhile):
    """Return a driver's chain. `meanwhile` happens before its first step that begins so."""
    pending = [meanwhile]

    def moment(name, action):
        if pending and name.startswith(step):
            pending.pop()()
        return action()

    return open_chain(WatchedStorage(storage, moment))


# ----------------------------------------------------------------------------
# What a manifest stores


@pytest.mark.parametrize("leaves_success", [True, False])
def test_another_driver_reads_an_overwrite_as_it_was_committed(leaves_success):
    storage = MemoryStorage()
    move = at_window(1, staged=Staged("attempt", overwrite=Overwrite(2, True, leaves_success)))
    assert replace(extend(storage, move), digest="") == move
    stored = storage.within("manifests").read("000000000000.json").decode()
    assert ('"success":false' in stored.replace(" ", "")) != leaves_success


@pytest.mark.parametrize(
    ("name", "first", "second"),
    [
        ("redo", 1, 2),
        ("last_run", 1, 2),
        ("file", WholeFile("old", 1, "csv"), WholeFile("new", 2, "csv")),
        ("by_copy", True, True),
        ("claims", ["source"], []),
    ],
)
def test_a_lasting_entry_stays_until_a_move_gives_another(name, first, second):
    storage = MemoryStorage()
    assert not getattr(extend(storage, at_window(0)), name)
    assert getattr(extend(storage, at_window(1, **{name: first}), at_window(2)), name) == first
    assert getattr(extend(storage, at_window(3, **{name: second}), at_window(4)), name) == second


@pytest.mark.parametrize(("back_to", "left"), [(2, [1, 2, 3, 4]), (1, [1, 3, 4]), (0, [3, 4])])
def test_an_adoption_takes_back_later_windows_but_no_roll_up(back_to, left):
    storage = MemoryStorage()
    extend(storage, at_window(0), at_window(1), at_window(2), roll_up_at(2), at_window(back_to))
    _, unpublished = open_chain(storage).moves()
    assert [move.number for move in unpublished] == left


def test_the_overwrite_of_a_run_is_published_even_if_its_job_has_an_older_counter():
    """The job's manifests may come from an older backup than the run's."""
    storage = MemoryStorage()
    run = RunCommit("key", 1, at_window(5).held)
    commit = extend(storage, at_window(4), at_window(4, run=run))
    assert open_chain(storage).moves() == (commit, [commit])


# ----------------------------------------------------------------------------
# Other drivers


def purged_while_read(*later):
    """Return a chain whose newest manifest a published roll-up replaces while it is being read."""
    storage = MemoryStorage()
    extend(storage, at_window(1))

    def overtake():
        open_chain(storage).published(extend(storage, roll_up_at(1)).number)
        extend(storage, *later)

    return pausing(storage, "read", overtake)


@pytest.mark.parametrize(("later", "number"), [([], 1), ([redo_at(1)], 2)])
def test_a_reader_that_only_roll_ups_and_redos_overtake_gets_the_newest(later, number):
    assert purged_while_read(*later).newest().number == number


def test_a_reader_that_a_roll_up_and_a_window_overtake_is_fenced():
    with pytest.raises(Fenced, match="purged while it was read"):
        purged_while_read(at_window(2)).newest()


@pytest.mark.parametrize("columns", ["before", "ours"])
def test_a_window_follows_a_redo_whose_columns_its_files_fit(columns):
    storage = MemoryStorage()
    expected = extend(storage, at_window(1, columns="before"))
    extend(storage, redo_at(1, columns=columns))
    moved = open_chain(storage).move_past_roll_ups(expected, at_window(2, columns="ours"))
    assert (moved.number, moved.held.window_id) == (2, 2)


@pytest.mark.parametrize("after", [[], [roll_up_at(1, columns="theirs")]])
def test_a_window_does_not_follow_a_redo_that_brought_other_columns(after):
    storage = MemoryStorage()
    expected = extend(storage, at_window(1, columns="before"))
    newest = extend(storage, redo_at(1, columns="theirs"), *after)
    with pytest.raises(Fenced):
        open_chain(storage).move_past_roll_ups(expected, at_window(2, columns="ours"))
    assert open_chain(storage).newest() == newest


def test_a_first_move_does_not_follow_the_roll_up_of_another_driver():
    storage = MemoryStorage()
    extend(storage, at_window(1), roll_up_at(1))
    with pytest.raises(Fenced):
        open_chain(storage).move_past_roll_ups(None, at_window(0, "late"))


@pytest.mark.parametrize("kept", [0, 1, 2, 3])
def test_a_driver_that_lost_a_race_stays_fenced_if_an_older_ledger_is_restored(kept):
    storage = MemoryStorage()
    records = storage.within("manifests")
    expected = extend(storage, at_window(1), roll_up_at(1), roll_up_at(1))
    extend(storage, at_window(2, "winner"))
    names = records.list()

    def restore():
        for name in names[kept:]:
            records.delete(name)

    with pytest.raises(Fenced):
        pausing(storage, "list", restore).move_past_roll_ups(expected, at_window(2))
    assert records.list() == names[:kept]


# ----------------------------------------------------------------------------
# The storage


@pytest.mark.parametrize("use", ["read", "written"])
def test_a_service_does_not_take_a_ledger_that_is_away_for_a_new_one(tmp_path, monkeypatch, use):
    storage = LocalStorage(tmp_path / "ledger")
    if use == "read":
        extend(storage, at_window(1))
    waits = Waits(is_service=True)
    monkeypatch.setattr(folders, "current_waits", lambda: waits)
    if use == "read":
        open_chain(storage).newest()
    else:
        open_chain(storage).move(None, at_window(1))
    (tmp_path / "ledger").rename(tmp_path / "away")
    with pytest.raises(FolderAway):
        open_chain(storage).newest()


def test_a_manifest_is_synced_again_after_closing():
    """The ledger may have been deleted and written again meanwhile, by a driver that was killed."""
    storage = MemoryStorage()
    chain = open_chain(storage)
    chain.move(None, at_window(1))
    chain.close()
    with patch.object(MemoryStorage, "sync") as sync:
        chain.newest()
    sync.assert_any_call("000000000000.json")


@pytest.mark.parametrize("error", [None, OSError("the connection is gone")])
def test_closing_releases_the_storage_and_never_fails(error):
    with patch.object(MemoryStorage, "close", side_effect=error) as close:
        Manifests(MemoryStorage(), fenced=pytest.fail).close()
    close.assert_called_once_with()
