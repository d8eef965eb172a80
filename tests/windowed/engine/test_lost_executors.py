"""A run that would not restart by itself does so for a lost executor, but not for ever."""

import pyarrow
import pytest
from pyspark.errors import PySparkRuntimeError

from windowed import Pipeline, RetryPolicy, write_once
from windowed.testing import ListSink, ManualClock, RowsInput
from windowed_base.messages.errors import ExecutorLost


def test_a_drain_gives_up_after_the_attempts_of_a_run_and_can_run_again(tmp_path):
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
        retry=RetryPolicy(run_attempts=2),
    )
    with pytest.raises(ExecutorLost, match="run again"):
        pipeline.run(None, clock=ManualClock(), progress=False)
    assert (len(attempts), sink.rows) == (2, [])
    pipeline.run(None, clock=ManualClock(), progress=False)
    assert sink.rows == [{"n": 1}]


def test_a_batch_job_tries_again_but_not_for_ever():
    class LosingSink(ListSink):
        losses = 3

        def stage(self, window, frame):
            if self.losses:
                self.losses -= 1
                raise PySparkRuntimeError("Checkpoint block rdd_4_0 not found!")
            super().stage(window, frame)

    sink = LosingSink()
    retry = RetryPolicy(run_attempts=2, first_pause_s=0.001)
    job = {"run": 1, "sinks": {"out": sink}, "retry": retry}
    with pytest.raises(ExecutorLost):
        write_once(pyarrow.table({"n": [1]}), "job", **job)
    assert sink.losses == 1
    write_once(pyarrow.table({"n": [1]}), "job", **job)
    assert sink.rows == [{"n": 1}]
