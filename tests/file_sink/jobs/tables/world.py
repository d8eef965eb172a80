"""A database for one test, and what Spark's own readers see of its tables."""

from uuid import uuid4

from windowed import once
from windowed.jobs.writers.rules import forget_appends

SCOPE = "spark.sql.sources.partitionOverwriteMode"


class Database:
    """It is the session's current database inside `with`."""

    def __init__(self, spark, folder, settings):
        self.spark = spark
        self.sql = spark.sql
        self.folder = folder
        self.name = f"db_{uuid4().hex[:8]}"
        self._settings = dict(settings)

    def __enter__(self):
        for name, value in self._settings.items():
            self.spark.conf.set(name, value)
        self.sql(f"CREATE DATABASE {self.name} LOCATION '{self.folder}/managed'")
        self.sql(f"USE {self.name}")
        return self

    def __exit__(self, *_):
        self.sql("USE default")
        self.sql(f"DROP DATABASE {self.name} CASCADE")
        for name in self._settings:
            self.spark.conf.unset(name)

    def configure(self, name, value):
        self._settings[name] = value
        self.spark.conf.set(name, value)

    def external(self, table):
        return f"{self.folder}/external/{table}"

    def days(self, *days):
        """Return two rows for each day."""
        rows = ", ".join(f"({10 * day + number}, 'd{day}')" for day in days for number in (0, 1))
        return self.sql(f"VALUES {rows} AS days(id, day)").coalesce(1)

    def create(self, table, *days, is_external=False):
        """Create a table with a partition for each day, and fill it with Spark's writer."""
        location = f"LOCATION '{self.external(table)}'" if is_external else ""
        columns = "(id INT, day STRING) USING parquet PARTITIONED BY (day)"
        self.sql(f"CREATE TABLE {table} {columns} {location}")
        if days:
            self.days(*days).write.insertInto(table)

    def append(self, table, day, **arguments):
        """Append a day as a new process would."""
        forget_appends()
        once(self.days(day), "job", run=day, **arguments).insertInto(table)

    def ids(self, table):
        return sorted(row.id for row in self.spark.table(table).collect())

    def describe(self, table):
        """Return all that must be alike in two tables. The session's caches are not refreshed."""
        if not self.spark.catalog.tableExists(table):
            return None
        facts = {row[0]: row[1] for row in self.sql(f"DESCRIBE EXTENDED {table}").collect()}
        partitions = None
        if "# Partition Information" in facts:
            partitions = sorted(row[0] for row in self.sql(f"SHOW PARTITIONS {table}").collect())
        return {
            "rows": sorted(map(repr, self.spark.table(table).collect())),
            "columns": [tuple(row[:2]) for row in self.sql(f"DESCRIBE {table}").collect()],
            "partitions": partitions,
            "kind": (facts["Type"], facts["Provider"]),
            "parent": facts["Location"].removesuffix(table),
        }
