"""The drivers that can be watched, and how they connect within a limited time."""

from __future__ import annotations

import math
import os
from collections.abc import Callable
from functools import partial
from typing import Any

from windowed_base.clients.sql.watching.mysql import PyMySqlWatch
from windowed_base.clients.sql.watching.postgresql import Psycopg2Watch, PsycopgWatch
from windowed_base.clients.sql.watching.watch import Watch
from windowed_base.messages.waits import SILENCE_TIMEOUT_S, ConnectionSilent
from windowed_base.retries.waiting import CHECK_EVERY_S, ThreadCall, current_waits, waiting_for

WATCHES: dict[str, type[Watch]] = {
    "psycopg": PsycopgWatch,
    "psycopg2": Psycopg2Watch,
    "pymysql": PyMySqlWatch,
}
CONNECTING = "no answer to a new connection yet"


def connect_in_time(
    driver: str,
    connect: Callable[..., Any],
    arguments: tuple[Any, ...],
    options: dict[str, Any],
    what: str,
) -> Any:
    """Call a driver's `connect`, but raise its error after the silence timeout, or Stopped."""
    silence_s = current_waits().silence_timeout_s
    by_environment = driver != "pymysql" and "PGCONNECT_TIMEOUT" in os.environ
    if not (by_environment or "connect_timeout" in str(arguments)):
        # An attempt that is left behind must end too.
        options = {"connect_timeout": math.ceil(min(silence_s, 86_400))} | options
    host_s = float(options.get("connect_timeout") or 0)
    # Each host must get its turn, and the user may have allowed a slow server more time.
    last_host_s = host_s if host_s > SILENCE_TIMEOUT_S else silence_s
    allowed_s = str(options.get("host")).count(",") * host_s + last_host_s
    work = partial(WATCHES[driver].connect, partial(connect, *arguments), options)
    return await_connection(driver, work, what, allowed_s)


def await_connection(driver: str, connect: Callable[[], Any], what: str, allowed_s: float) -> Any:
    """Connect in a thread, for `allowed_s` or the silence timeout, whichever is longer."""
    attempt = ThreadCall(connect)
    try:
        with waiting_for(what, CONNECTING) as wait:
            while not attempt.wait(CHECK_EVERY_S):
                try:
                    current_waits().check_request(wait)
                except ConnectionSilent as silence:
                    if wait.elapsed_s >= allowed_s:
                        raise WATCHES[driver].broken_error(str(silence)) from None
    except BaseException:
        attempt.add_done_callback(lambda late: late.exception() or late.result().close())
        raise
    return attempt.result()
