"""One table in each format: its sinks, and what the format's own library reads and writes."""

from contextlib import closing, contextmanager
from itertools import count

import pyarrow
from deltalake import DeltaTable, QueryBuilder, write_deltalake
from deltalake.exceptions import TableNotFoundError
from pyiceberg.catalog import load_catalog

from lake_sink import DeltaSink, IcebergSink
from windowed import write_once
from windowed_base.contracts import SinkContext


def mirrored(sink, *names):
    """Return the rows that a sink offers for a comparison with a source of these columns."""
    with closing(sink):
        sink.open(SinkContext("shop", "orders", "log", "run", observes=True))
        pieces = sink.mirrored(None, pyarrow.schema(dict.fromkeys(names, "null")))
        return pieces and [row for rows in pieces for row in rows.to_pylist()]


class Lake:
    def __init__(self):
        self._runs = count()

    def write(self, rows, **options):
        """Write a frame, or a dict of columns, as the next run of a batch job."""
        frame = pyarrow.table(rows) if isinstance(rows, dict) else rows
        return write_once(frame, "job", run=next(self._runs), sinks={"out": self.sink(**options)})

    def rows(self):
        """Return all rows as sorted tuples, or none if the table has no columns."""
        table = self.read()
        found = [] if table is None else [tuple(row.values()) for row in table.to_pylist()]
        return sorted(found, key=repr)

    def data_files(self):
        return [p for p in self.folder.rglob("*.parquet") if "_delta_log" not in p.parts]


class DeltaLake(Lake):
    def __init__(self, folder, url=None):
        super().__init__()
        self.folder = folder / "orders"
        self.url = url or str(self.folder)

    def sink(self, **options):
        return DeltaSink(self.url, **options)

    def read(self):
        if "://" not in self.url and not self.folder.exists():
            return None
        try:
            query = QueryBuilder().register("t", DeltaTable(self.url, None, {"allow_http": "true"}))
        except TableNotFoundError:
            return None
        return pyarrow.table(query.execute("SELECT * FROM t").read_all())

    def create(self, schema):
        DeltaTable.create(self.url, schema)

    def append(self, rows):
        write_deltalake(self.url, pyarrow.table(rows), mode="append")

    def add_column(self, name):
        rows = pyarrow.schema({name: "int64"}).empty_table()
        write_deltalake(self.url, rows, mode="append", schema_mode="merge")

    def live_files(self):
        return set(DeltaTable(self.url, None, {"allow_http": "true"}).file_uris())

    def file_count(self):
        return len(DeltaTable(self.url).file_uris())

    def version(self):
        return DeltaTable(self.url).version()

    def rows_at(self, version):
        return pyarrow.table(DeltaTable(self.url, version).scan()).to_pylist()

    def roll_back(self, version):
        DeltaTable(self.url).restore(version)


class IcebergLake(Lake):
    name = "shop.orders"

    def __init__(self, folder, url=None, **more):
        super().__init__()
        self.folder = folder / "warehouse"
        self.settings = {
            "uri": f"sqlite:///{folder}/catalog.db",
            "warehouse": url or str(self.folder),
        }
        self._more = more

    def sink(self, **options):
        return IcebergSink(self.settings, table=self.name, **options)

    @contextmanager
    def catalog(self):
        with load_catalog("default", **self.settings, **self._more) as catalog:
            yield catalog

    @contextmanager
    def table(self):
        with self.catalog() as catalog:
            yield catalog.load_table(self.name)

    def read(self):
        with self.catalog() as catalog:
            if not catalog.table_exists(self.name):
                return None
            table = catalog.load_table(self.name)
            return table.scan().to_arrow() if table.schema().fields else None

    def create(self, schema, **options):
        with self.catalog() as catalog:
            catalog.create_namespace("shop")
            catalog.create_table(self.name, schema, **options)

    def append(self, rows):
        with self.table() as table:
            table.append(pyarrow.table(rows))

    def add_column(self, name):
        with self.table() as table:
            table.update_schema().union_by_name(pyarrow.schema({name: "int64"})).commit()

    def live_files(self):
        with self.table() as table:
            return {task.file.file_path for task in table.scan().plan_files()}

    def file_count(self):
        with self.table() as table:
            return len(table.scan().plan_files())

    def version(self):
        with self.table() as table:
            return table.current_snapshot().snapshot_id

    def rows_at(self, version):
        with self.table() as table:
            return table.scan(snapshot_id=version).to_arrow().to_pylist()

    def roll_back(self, version):
        with self.table() as table:
            table.manage_snapshots().set_current_snapshot(version).commit()
