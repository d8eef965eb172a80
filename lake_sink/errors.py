"""The errors of DeltaSink and IcebergSink.

KitError
├── TableUnsuitable   LS1  the table, its catalog or its columns do not fit
│   └── NeedsSpark    LS5  only Spark with the format's jars can write the table
├── RowsUnsuitable    LS2  a window has values that the table cannot take
├── TableUnavailable  LS3  the storage or the catalog does not answer (transient)
└── TableRolledBack   LS4  someone has taken committed windows back during the run
"""

from __future__ import annotations

from windowed_base.messages.caller import for_sink, sink_phrase, words
from windowed_base.messages.errors import KitError, KitWarning
from windowed_base.messages.words import Fix


class TableUnsuitable(KitError):
    """{table} cannot be used: {reason}. No rows were written. {remedy}"""

    code = "LS1"


class NeedsSpark(TableUnsuitable):
    """{table} cannot be written without Spark: {reason}. No rows were written. Run the job in an
    active Spark session that has the format's jars and can see this table, and the sink writes
    through that session. Iceberg needs a classic session, not Spark Connect. See
    docs/connectors/lake.md."""

    code = "LS5"


class RowsUnsuitable(KitError):
    """{table} cannot take {window_id:window}: {reason}. None of its rows were written. Correct or
    filter these rows {words.in_transform}, then {words.replay}."""

    code = "LS2"


class TableUnavailable(KitError):
    """{table} is not available: {reason}. No {words.window} was partly written. Check the storage,
    the catalog and the network, then run again."""

    code = "LS3"
    passing = True


class TableRolledBack(KitError):
    """{table} was rolled back, so it no longer has {window_id:window} of sink {sink}. The
    {words.pipeline} has stopped. {words.rewrite_lost}."""

    code = "LS4"


class LongHistory(KitWarning):
    """An Iceberg table has so many snapshots that commits are slow."""

    # With so many snapshots, their list takes most of the time of a small window's commit.
    FROM = 500

    @classmethod
    def of(cls, table: str, count: int) -> LongHistory:
        """Build the warning for a table with this many snapshots."""
        one_hour = words().passing(Fix("keep one hour", target={"retention_s": 3600}))
        return cls(
            f"{table} has {count:,} snapshots. Each commit rewrites their list, so commits get"
            f" slower. With {one_hour}, this job expires them after an hour. That sets the table's"
            " property history.expire.max-snapshot-age-ms, by default 5 days, which Iceberg's"
            " expire_snapshots also follows. See docs/connectors/lake.md."
        )


class HistoryExpired(KitWarning):
    """The table's history no longer shows whether the sink's last commit was rolled back."""

    @classmethod
    def of(cls, table: str, sink: str, window_id: int) -> HistoryExpired:
        """Build the warning for a sink whose ledger is at this window."""
        return cls(
            f"{table}: the history since {words().numbered(window_id, sink)} of {sink_phrase(sink)}"
            " has partly expired, so the sink cannot see whether the table was rolled back. If it"
            " was, the rows that were taken back stay missing until you load them again. Keep the"
            " history for longer than the job pauses: set Delta's delta.logRetentionDuration, or"
            " Iceberg's history.expire.max-snapshot-age-ms."
        )


class SharedWithSpark(KitWarning):
    """Spark also commits to a Delta table on S3, and may do so without a conditional PUT."""

    @classmethod
    def of(cls, table: str, version: int) -> SharedWithSpark:
        """Build the warning for a version that Spark has committed."""
        return cls(
            f"{table}: Spark has committed version {version} while this sink was running. Spark's"
            " default log store for S3 can overwrite a commit that the sink makes at the same"
            " moment, which loses that commit's rows. Stop the job while Spark writes, or ignore"
            " this warning if Spark's log store uses conditional PUTs. To join small files, pass"
            " compact_every=."
        )


class MergedInMemory(KitWarning):
    """A Delta table needs deltalake's own merge, and that gets many rows."""

    @classmethod
    def of(cls, table: str, in_spark: str) -> MergedInMemory:
        """Build the warning. `in_spark` is the table's name in Spark SQL."""
        return cls(
            f"{table} has a feature that needs deltalake's own merge, such as a change data feed or"
            " a constraint. That holds the rows and the files between its keys in memory, which"
            " may run out. To merge through Spark, start the session with Delta's jars, and pass"
            f" table={in_spark!r} in place of the path and the options for creating or reaching it."
        )


class WrittenByDriver(KitWarning):
    """Spark's executors cannot write a table's files, so the driver does."""

    @classmethod
    def of(cls, table: str, reason: str) -> WrittenByDriver:
        """Build the warning for what a task has found."""
        in_driver = for_sink('load="driver"')
        return cls(
            f"{table}: the executors cannot write it ({reason}), so the driver does, which is"
            " slower. Give every executor access to the table and the packages that"
            f" docs/connectors/lake.md lists, or pass {in_driver} to turn this warning off."
        )
