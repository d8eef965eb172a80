"""Finds the log files and data files that a Delta table's retention no longer covers."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterator, Mapping, Sequence

from deltalake import CommitProperties, DeltaTable, PostCommitHookProperties

from lake_sink.cleaner import Cleaner
from lake_sink.marks import Mark

_FILE_RETENTION = "delta.deletedFileRetentionDuration"
_LOG_RETENTION = "delta.logRetentionDuration"
_DEFAULTS = {_FILE_RETENTION: "interval 1 week", _LOG_RETENTION: "interval 30 days"}
_UNITS_S = {
    "millisecond": 0.001,
    "second": 1,
    "minute": 60,
    "hour": 3600,
    "day": 86_400,
    "week": 604_800,
}
# Spark accepts more spellings. deltalake may take those for the default, and delete too early.
_INTERVAL = re.compile(rf"interval (\d+) ({'|'.join(_UNITS_S)})s?")


class DeltaCleaner(Cleaner):
    """Leaves it to deltalake to apply the retention.

    Args:
        read_commit: Returns the log file of a version, if it exists.
        delete_files: Deletes files by their paths within the table.
        call: Makes a call of deltalake that can be given up.
    """

    own_command = "VACUUM"

    def __init__(
        self,
        table: DeltaTable,
        mark: Mark,
        read_commit: Callable[[int], bytes | None],
        delete_files: Callable[[Sequence[str]], None],
        call: Callable[..., None],
    ) -> None:
        super().__init__(table.metadata().configuration, mark)
        self._table = table
        self._read_commit = read_commit
        self._delete_files = delete_files
        self._call = call

    def retention_s(self) -> float | None:
        """A version needs both its data files and its log, so the shorter retention counts."""
        durations_s = []
        for name, default in _DEFAULTS.items():
            if (found := _INTERVAL.fullmatch(self.properties.get(name, default))) is None:
                return None
            durations_s.append(int(found[1]) * _UNITS_S[found[2]])
        return min(durations_s)

    def retention_properties(self, seconds: int) -> dict[str, str]:
        """Return the retentions of the data files and of the log."""
        return dict.fromkeys(_DEFAULTS, f"interval {seconds} seconds")

    def set_properties(self, properties: Mapping[str, str]) -> None:
        """Commit the next version, which fails if it exists."""
        self._call(
            self._table.alter.set_table_properties,
            dict(properties),
            commit_properties=CommitProperties(max_commit_retries=0),
            post_commithook_properties=PostCommitHookProperties(True, False),
        )

    def commit_time_s(self, version: int) -> float | None:
        """Read the version's log file."""
        for line in (self._read_commit(version) or b"").splitlines():
            if time_ms := json.loads(line).get("commitInfo", {}).get("timestamp"):
                return float(time_ms / 1000)
        return None

    def file_count(self) -> int:
        """Count the files of the loaded version."""
        return len(self._table.file_uris())

    def expire_history(self) -> None:
        """Delete old commits and checkpoints, up to a checkpoint that the others start from."""
        if self.properties.get("delta.enableExpiredLogCleanup", "true").lower() == "true":
            self._table.cleanup_metadata()

    def unused_files(self) -> Iterator[str]:
        """Yield what VACUUM would delete, except in other subfolders, which may hold a backup.

        It must be a full one, because checkpoints forget a removed file after the retention.
        """
        depth = len(self._table.metadata().partition_columns)
        paths = self._table.vacuum(dry_run=True, full=True)
        return (path for path in paths if path.count("/") == depth)

    def delete(self, paths: Sequence[str]) -> None:
        """Delete data files."""
        self._delete_files(paths)
