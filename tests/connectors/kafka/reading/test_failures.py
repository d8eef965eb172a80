"""The facts of a bad record reach the driver in the text of a task's error."""

from connectors.decoding.reasons import Flaw
from connectors.kafka.reading.failures import explain_read_error, task_error_text


def test_a_record_that_failed_in_a_task_gets_the_remedy_for_its_flaw():
    reject = {"topic": "a", "partition": 1, "offset": 7, "reason": "x", "flaw": Flaw.NO_TIME_ZONE}
    failure = RuntimeError(f"Job aborted\nValueError: {task_error_text('shop', reject)}\n")
    error = explain_read_error(failure, "shop", "3", lambda topic: True, [])
    assert (error.values["offset"], error.values["reason"]) == (7, "x")
    assert error.choices[0][0].startswith("Set time_zone=")
