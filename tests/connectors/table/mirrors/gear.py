"""A pipeline that mirrors tables. The tests read both sides with the databases' own drivers."""

from connectors import ChangeInput
from jdbc_sink import JdbcSink, apply_changes
from tests.connectors.table.gear import ask
from windowed import Pipeline

# PostgreSQL stores a value of this size outside its row.
LARGE = 3000


class Mirror:
    """Runs of one pipeline, each with a new input and sink."""

    def __init__(self, source, target, log):
        self.source, self.target, self.log = source, target, log
        self.tables, self.options, self.sink_options, self.key = ["orders"], {}, {}, ()

    def pipeline(self, **more):
        changes = ChangeInput(self.source, tables=self.tables, **self.options)
        modes = {name: apply_changes(self.key) for name in changes.named_frames}
        sinks = {"copy": JdbcSink(self.target, tables=modes, **self.sink_options)}
        parts = {"inputs": {"changes": changes}, "sinks": sinks, "log": self.log}
        return Pipeline("shop", **parts | more)

    def run(self, spark=None, transform=None, **options):
        return self.pipeline(transform=transform).run(spark, progress=False, **options)

    def change(self, *statements):
        return ask(self.source, *statements)

    def rows(self, table="orders", columns="*"):
        return ask(self.target, f"SELECT {columns} FROM {table} ORDER BY 1")

    def check(self, table="orders", columns="*", **options):
        """Drain the changes, and compare the table with its source."""
        self.run(**options)
        expected = self.change(f"SELECT {columns} FROM {table} ORDER BY 1")
        assert list(self.rows(table, columns)) == expected
        return expected

    def slot(self):
        return self.change("SELECT slot_name FROM pg_replication_slots")[0][0]

    def created(self):
        """Return the names of the slots and publications."""
        slots = "SELECT slot_name FROM pg_replication_slots"
        return self.change(f"{slots} UNION SELECT pubname FROM pg_publication")
