"""Limits DuckDB's memory while it writes a large window.

By default it takes 80% of the machine's memory before it moves anything to disk. A fixed low limit
would fail the window, because indexes and the old values of updated rows cannot be moved. So the
limit follows those, and a window that still runs out is written again with more. COMMIT never has
this limit, since running out there invalidates the database until it is reopened.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import Any

from jdbc_sink.databases.parts.sessions import NeedsMemory

# What a statement may use, and more for each of DuckDB's threads.
ROOM_MIB = 192
THREAD_MIB = 16
_MIB = {"bytes": 2**-20, "KiB": 2**-10, "MiB": 1.0, "GiB": 2.0**10, "TiB": 2.0**20, "PiB": 2.0**30}
_UNMOVABLE = (
    "SELECT sum(memory_usage_bytes) FROM duckdb_memory()"
    " WHERE tag IN ('ART_INDEX', 'ALLOCATOR', 'TRANSACTION')"
)


class Limit:
    """The limit of one sink's windows. `driver` is a native connection."""

    def __init__(self) -> None:
        self._factor = 1
        # DuckDB's own limit, while it is replaced.
        self._usual_mib: float | None = None
        self._is_lower = False

    @contextmanager
    def applied(self, driver: Any) -> Iterator[None]:
        """Let `adjust` lower the limit in this block. Raises NeedsMemory."""
        self._usual_mib = limit_mib(driver)
        self._is_lower = False
        try:
            yield
        except Exception as error:
            if not self._is_lower or "Out of Memory" not in str(error):
                raise
            self._factor *= 3
            raise NeedsMemory from error
        finally:
            usual_mib = self._usual_mib
            self._usual_mib = None
            # An aborted transaction takes no statement, and an invalidated database needs none.
            with suppress(Exception), closing(driver.duplicate()) as beside:
                set_limit(beside, usual_mib)

    def adjust(self, driver: Any) -> None:
        """Set the limit for the next statements."""
        if self._usual_mib is not None:
            room_mib = ROOM_MIB + THREAD_MIB * ask(driver, "SELECT current_setting('threads')")
            wanted_mib = ask(driver, _UNMOVABLE) / 2**20 + room_mib * self._factor
            self._is_lower = wanted_mib < self._usual_mib and is_alone(driver)
            set_limit(driver, wanted_mib if self._is_lower else self._usual_mib)


def ask(driver: Any, query: str) -> Any:
    """Return the one value of a query."""
    return driver.execute(query).fetchall()[0][0]


def is_alone(driver: Any) -> bool:
    """Return whether the database has no other connection, which would share its settings."""
    return bool(ask(driver, "FROM duckdb_connection_count()") == 1)


def limit_mib(driver: Any) -> float:
    """Return the database's memory limit."""
    number, unit = ask(driver, "SELECT current_setting('memory_limit')").split()
    return float(number) * _MIB[unit]


def set_limit(driver: Any, size_mib: float) -> None:
    """Set it. DuckDB shows sizes rounded down, so this rounds up."""
    driver.execute(f"SET memory_limit = '{int(size_mib) + 1}MiB'")


def sweep(driver: Any, database: str) -> None:
    """Delete what DuckDB had moved to disk when a process was killed."""
    folder = Path(f"{Path(database).resolve()}.tmp")
    in_use = "SELECT sum(temporary_storage_bytes) FROM duckdb_memory()"
    with suppress(OSError):
        if folder.is_dir() and is_alone(driver) and not ask(driver, in_use):
            for file in folder.glob("duckdb_temp_*"):
                file.unlink()
            folder.rmdir()
