"""Finds how wide a window KafkaSink can surely send in one transaction.

A logged window is never divided, so one that outlasts the timeout would fail in every replay. No
fixed size is safe for all brokers and transforms, so the bound follows the last transaction.
"""

from __future__ import annotations

from collections.abc import Collection

from windowed_base.model.values import Plan
from windowed_base.model.width import DRIVER_WINDOW_BYTES

from .encode import Records

# A widened window still commits if the brokers become this many times slower.
_SLOWDOWN_MAX = 8


def widest_input_bytes(
    plans: Collection[Plan], sent: Records, elapsed_s: float, timeout_s: float
) -> int:
    """Return a bound for the next window, after these plans gave records that took `elapsed_s`."""
    if not sent.count or not sent.size_bytes:
        return 0
    input_bytes = sum(plan.bytes or 0 for plan in plans)
    input_count = sum(plan.records or 0 for plan in plans)
    # A filter that has dropped most of this window may pass all of the next one.
    unfiltered_s = elapsed_s * max(1, input_count / sent.count, input_bytes / sent.size_bytes)
    share_of_time = unfiltered_s * _SLOWDOWN_MAX / timeout_s
    share_of_disk = max(input_bytes, sent.size_bytes) / DRIVER_WINDOW_BYTES
    return int(input_bytes / max(share_of_time, share_of_disk))
