"""A run that would not restart by itself does so for a lost executor, but not for ever."""

import pytest

from windowed import Pipeline, RetryPolicy
from windowed.testing import ListSink, ManualClock, RowsInput
from windowlog.errors import ExecutorLost


def test_a_drain_gives_up_after_the_attempts_of_a_window_and_can_run_again(tmp_path):
    attempts = []

    def transform(rows):
        attempts.append(rows)
        if len(attempts) <= 3:
            raise ExecutorLost(reason="one has ended")
        return rows

    sink = ListSink()
    pipeline = Pipeline(
        "job",
        inputs={"rows": RowsInput([[(1,)]], schema="n bigint")},
        transform=transform,
        sinks={"out": sink},
        log=tmp_path,
        retry=RetryPolicy(window_attempts=2),
    )
    with pytest.raises(ExecutorLost, match="run again"):
        pipeline.run(None, clock=ManualClock(), progress=False)
    assert (len(attempts), sink.rows) == (2, [])
    pipeline.run(None, clock=ManualClock(), progress=False)
    assert sink.rows == [{"n": 1}]
