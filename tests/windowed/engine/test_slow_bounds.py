"""A backlog does not wait for a slow listing before each window."""

from windowed import Pipeline, windows
from windowed.testing import ListSink, ManualClock, RowsInput


def test_a_slow_listing_serves_several_windows(tmp_path):
    clock, listings = ManualClock(), []

    class Slow(RowsInput):
        def bounds(self):
            listings.append(clock.monotonic_s())
            clock.advance(10)
            return super().bounds()

    Pipeline(
        "slow",
        inputs={"words": Slow([[("a",)], [("b",)], [("c",)]], schema="word string")},
        transform=lambda words: words,
        sinks={"out": ListSink()},
        log=tmp_path / "log",
    ).run(None, until=windows(3), clock=clock, progress=False)
    assert len(listings) == 1
