"""How the clients of Kafka and RabbitMQ wait for a broker. This also runs in Spark's tasks."""

from __future__ import annotations

from collections.abc import Callable

from windowed_base.retries.waiting import CHECK_EVERY_S, current_waits, waiting_for

# The default of `stall_timeout_s`.
STALL_TIMEOUT_S = 60


def silence_limit_s(stall_timeout_s: float) -> float:
    """Return `stall_timeout_s` if the user has changed it, and otherwise the policy's limit."""
    if stall_timeout_s == STALL_TIMEOUT_S:
        return current_waits().silence_timeout_s
    return stall_timeout_s


def await_answer(
    poll: Callable[[float], bool],
    what: str,
    timeout_s: float,
    progress: Callable[[], object] = lambda: 0,
) -> None:
    """Wait for a request that a library's own thread makes.

    Args:
        poll: Waits for at most so many seconds, and tells whether the answer has come.
        what: The broker, as messages name it.
        timeout_s: The seconds without progress after which the request is given up.
        progress: Returns a value that changes while the request is moving on.

    Raises:
        Stopped: The run was stopped, and the request makes no progress.
        ConnectionSilent: The request has made no progress for `timeout_s`.
    """
    if poll(CHECK_EVERY_S):
        return
    last_value = progress()
    with waiting_for(what, timeout_s=timeout_s) as wait:
        while not poll(CHECK_EVERY_S):
            if (value := progress()) != last_value:
                last_value = value
                wait.note_life()
            current_waits().check_request(wait)
