"""Finds the log files and data files that a Delta table's retention no longer covers.

deltalake's own clean-up and VACUUM are not used. They take a retention such as "365 days" for the
default, delete the version that was current when the retention began, and skip some partitions.
"""

from __future__ import annotations

import posixpath
import re
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from deltalake import CommitProperties, DeltaTable, PostCommitHookProperties

from lake_sink.delta.features import unknown_features
from lake_sink.delta.log import LOG, LogListing, changed_files, file_name, stated_time_s
from lake_sink.delta.stored import add_actions
from lake_sink.maintenance.cleaner import Cleaner, until_stopped
from lake_sink.maintenance.marks import Mark
from windowed_base.retries.threads import ThreadPool
from windowed_base.retries.waiting import current_waits

# Each commit through deltalake needs this. Otherwise deltalake cleans up the log afterwards.
KEEP_LOG = PostCommitHookProperties(create_checkpoint=True, cleanup_expired_logs=False)
_FILE_RETENTION = "delta.deletedFileRetentionDuration"
_LOG_RETENTION = "delta.logRetentionDuration"
_DEFAULTS = {_FILE_RETENTION: "interval 1 week", _LOG_RETENTION: "interval 30 days"}
_UNITS_S = {
    "microsecond": 0.000_001,
    "millisecond": 0.001,
    "second": 1,
    "minute": 60,
    "hour": 3600,
    "day": 86_400,
    "week": 604_800,
}
# Spark takes a fraction only of seconds, and refuses months and years in a retention.
_TERM = re.compile(rf"\+?(\d+|\d*\.\d+(?= second)) ({'|'.join(_UNITS_S)})s?", re.ASCII)
_INTERVAL = re.compile(rf"(interval )?{_TERM.pattern}( {_TERM.pattern})*", re.ASCII)
_READ_AT_ONCE = 16
# Other subfolders than those of partitions may hold a backup.
_DATA_FILE = re.compile(r"([^/]*=[^/]*/)*[^/._][^/]*\.parquet")


def parse_interval_s(text: str) -> float | None:
    """Return the seconds of a retention as Spark reads it, or None if that is unclear."""
    text = " ".join(text.lower().split())
    if not _INTERVAL.fullmatch(text):
        return None
    return sum(float(count) * _UNITS_S[unit] for count, unit in _TERM.findall(text))


@dataclass(frozen=True)
class TableFiles:
    """The operations on a table's folder. Paths are relative to that folder.

    Attributes:
        list_times_s: Returns the Unix time at which each file below a subfolder was written.
        read_commit: Returns the log file of a version, if it exists.
        delete: Deletes files in the given order.
    """

    list_times_s: Callable[[str], dict[str, float]]
    read_commit: Callable[[int], bytes | None]
    delete: Callable[[Sequence[str]], None]


class DeltaCleaner(Cleaner):
    """Applies the table's two retentions.

    Args:
        call: Makes a call of deltalake that can be given up.
        tell: Prints a warning once, after the table's name.
    """

    own_command = "VACUUM"

    def __init__(
        self,
        table: DeltaTable,
        mark: Mark,
        files: TableFiles,
        call: Callable[..., None],
        tell: Callable[[str], None],
    ) -> None:
        super().__init__(table.metadata().configuration, mark)
        self._table = table
        self._files = files
        self._call = call
        self._tell = tell

    def _property(self, name: str, default: str) -> str:
        """Spark corrects the case of a property's name, but deltalake stores it as given."""
        in_lower_case = {key.lower(): text for key, text in self.properties.items()}
        return self.properties.get(name, in_lower_case.get(name.lower(), default))

    def _retentions_s(self) -> dict[str, float]:
        """Return both retentions by their properties, or nothing if either is unclear."""
        retentions_s = {}
        for name, default in _DEFAULTS.items():
            if (seconds := parse_interval_s(self._property(name, default))) is None:
                return {}
            retentions_s[name] = seconds
        return retentions_s

    def retention_s(self) -> float | None:
        """A version needs both its data files and its log, so the shorter retention counts."""
        return min(self._retentions_s().values(), default=None)

    def find_obstacle(self) -> str | None:
        """A feature such as checkpointProtection has its own rules for the clean-up."""
        if unknown := unknown_features(self._table):
            return f"It has the table feature {', '.join(unknown)}, which only Spark can honour."
        return super().find_obstacle()

    def own_retention_s(self, name: str) -> float | None:
        """Read an interval."""
        return parse_interval_s(self._property(name, ""))

    def retention_properties(self, seconds: int) -> dict[str, str]:
        """Return the retentions of the data files and of the log."""
        return dict.fromkeys(_DEFAULTS, f"interval {seconds} seconds")

    def set_properties(self, properties: Mapping[str, str]) -> None:
        """Commit the next version, which fails if it exists."""
        self._call(
            self._table.alter.set_table_properties,
            dict(properties),
            commit_properties=CommitProperties(max_commit_retries=0),
            post_commithook_properties=KEEP_LOG,
        )

    def commit_time_s(self, version: int) -> float | None:
        """Read the version's log file."""
        return stated_time_s(self._files.read_commit(version) or b"")

    def file_count(self) -> int:
        """Count the files of the loaded version."""
        return len(self._table.file_uris())

    def expire_history(self) -> None:
        """Keep the log for the longer retention, because it shows when a file left the table."""
        self._expire_log(max(self._retentions_s().values()))

    def expire_only_log(self) -> None:
        """Keep the log for its own retention, in a table whose data files no upkeep deletes."""
        self._expire_log(self._retentions_s()[_LOG_RETENTION])

    def _expire_log(self, retention_s: float) -> None:
        if self._property("delta.enableExpiredLogCleanup", "true").lower() != "true":
            return
        log = self._list_log()
        if (oldest := self._oldest_retained(log, time.time() - retention_s)) is not None:
            for name in until_stopped(log.files_before(oldest)):
                self._files.delete([f"{LOG}/{name}"])

    def _list_log(self) -> LogListing:
        times_s = self._files.list_times_s(LOG)
        by_name = {path.removeprefix(f"{LOG}/"): time_s for path, time_s in times_s.items()}
        return LogListing(by_name, self._files.read_commit)

    def _oldest_retained(self, log: LogListing, cutoff_s: float) -> int | None:
        """A version after the loaded one may have a longer retention."""
        version = log.version_at(cutoff_s)
        return None if version is None else min(version, self._table.version())

    def unused_files(self) -> Iterator[str]:
        """Yield the files that are older than the retention, and in no version within it."""
        cutoff_s = time.time() - self._retentions_s()[_FILE_RETENTION]
        times_s = self._files.list_times_s("")
        inner_tables = {path.split(f"/{LOG}/")[0] for path in times_s if f"/{LOG}/" in path}
        current = set(map(file_name, add_actions(self._table)["path"].to_pylist()))
        candidates = [
            path
            for path, time_s in times_s.items()
            if time_s <= cutoff_s
            and _DATA_FILE.fullmatch(path)
            and not _is_inside(path, inner_tables)
            and posixpath.basename(path) not in current
        ]
        if candidates and (changed := self._files_changed_since(cutoff_s)) is not None:
            yield from (path for path in candidates if posixpath.basename(path) not in changed)

    def _files_changed_since(self, cutoff_s: float) -> set[str] | None:
        """Return the names of the files added or removed since, or None unless all are known.

        Checkpoints are no evidence, because their writers may have forgotten a removal early.
        """
        log = self._list_log()
        if (oldest := self._oldest_retained(log, cutoff_s)) is None:
            self._tell_of_short_log(log)
            return None
        names: set[str] = set()
        versions = range(oldest + 1, max(log.versions[-1], self._table.version()) + 1)
        with ThreadPool(_READ_AT_ONCE, "windowed-clean-up") as pool:
            for commit in pool.map_ahead(self._files.read_commit, versions, _READ_AT_ONCE):
                if commit is None or current_waits().is_stopping:
                    return None
                names.update(changed_files(commit))
        return names

    def _tell_of_short_log(self, log: LogListing) -> None:
        """Otherwise the log reaches back far enough after one retention."""
        retentions_s = self._retentions_s()
        if 0 not in log.versions and retentions_s[_LOG_RETENTION] < retentions_s[_FILE_RETENTION]:
            self._tell(
                "keeps its unused data files, because its transaction log no longer shows when"
                f" they left the table. Set {_LOG_RETENTION} to at least {_FILE_RETENTION}."
            )

    def delete(self, paths: Sequence[str]) -> None:
        """Delete data files."""
        self._files.delete(paths)


def _is_inside(path: str, folders: Iterable[str]) -> bool:
    return any(path.startswith(f"{folder}/") for folder in folders)
