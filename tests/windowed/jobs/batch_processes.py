"""write_once in real processes. Run as a program, because it forks and so must have no threads."""

import faulthandler
import itertools
import multiprocessing
import os
import signal
import sys
from importlib import import_module
from pathlib import Path

from jdbc_sink import append
from tests.windowed.jobs.targets import numbers, sink_at, write
from windowed.model.run_errors import RetryDiffers

HANG_S = 400
FORK = multiprocessing.get_context("fork")
# The calls that change a folder or a database. `_call` is renameat2.
EFFECTS = {"link", "unlink", "mkdir", "rmdir", "_call", "do_commit"}


def exit_codes(*calls):
    children = [FORK.Process(target=call[0], args=call[1:], daemon=True) for call in calls]
    for child in children:
        child.start()
    for child in children:
        child.join()
    return [child.exitcode for child in children]


def race(place, workers, rounds):
    """From a cold start, all write the same run, then one each. Then three redo one run."""
    workers, rounds = int(workers), int(rounds)
    barrier, winners = FORK.Barrier(workers), FORK.Value("i")
    sink_at(place)  # Import the driver only once.

    def work(worker):
        faulthandler.dump_traceback_later(HANG_S, exit=True)
        try:
            for turn in range(rounds):
                barrier.wait()
                written = write(place, f"shared {turn}", [-turn - 1]).written
                with winners.get_lock():
                    winners.value += len(written)
                own = turn * workers + worker
                assert write(place, own, [own]).written
                barrier.wait()
                if worker < 3:
                    assert write(place, "again", [1000 + worker] * 2, redo=True).written
        except BaseException:
            barrier.abort()
            raise

    assert exit_codes(*[(work, worker) for worker in range(workers)]) == [0] * workers
    *found, one, other = numbers(place)
    assert found == list(range(-rounds, rounds * workers)), found
    assert one == other >= 1000
    assert winners.value == rounds


def die_at(moment):
    counter = itertools.count()

    def watch(frame, event, function):
        name = function.__name__ if event == "c_call" else frame.f_code.co_name
        if event.endswith("call") and name in EFFECTS and next(counter) == moment:
            os.kill(os.getpid(), signal.SIGKILL)

    sys.setprofile(watch)


def kills(folder, story, step):
    """Send SIGKILL before every `step`-th effect in turn. Print how far that went."""
    redo = story != "first"
    old, new = [7, 8] if redo else [], [] if story == "empty" else [1, 2]

    def call(places, run, values, **options):
        table = sink_at(places[0]) if redo else sink_at(places[0], mode=append())
        return write({"a": table, "b": sink_at(places[1])}, run, values, **options)

    def victim(places, moment):
        if redo:
            call(places, "day", old)
        die_at(moment)
        call(places, "day", new, redo=redo)
        sys.setprofile(None)

    def successor(places):
        assert all(numbers(place) in (old, new) for place in places)
        call(places, "other", [9])
        try:
            call(places, "day", new)
        except RetryDiffers:
            # Only a sink that the killed redo did not reach may stop the retry.
            assert redo
            assert [*old, 9] in map(numbers, places)
        else:
            # A retry without rows is skipped, whatever the sinks have.
            assert not new or [numbers(place) for place in places] == [[*new, 9]] * 2
        if redo:
            assert all(numbers(place)[:-1] in (old, new) for place in places)
            call(places, "day", new, redo=True)
        assert [numbers(place) for place in places] == [[*new, 9]] * 2
        assert not list(Path(f"{places[1]}.staging").rglob("part-*"))

    sink_at("sqlite:///unused")
    for moment in itertools.count(0, int(step)):
        places = f"sqlite:///{folder}/{moment}.db", f"{folder}/{moment}"
        (code,) = exit_codes((victim, places, moment))
        assert code in (0, -signal.SIGKILL)
        assert exit_codes((successor, places)) == [0], moment
        if code == 0:
            sys.stdout.write(str(moment))
            return


if __name__ == "__main__":
    # Otherwise each child would load these, and pandas, which Arrow looks for.
    import_module("pyarrow.dataset")
    import_module("pyarrow").array([1])
    {"race": race, "kills": kills}[sys.argv[1]](*sys.argv[2:])
