"""Lakes and folders of many tables, read and changed by the formats' own libraries."""

import json
import shlex
import shutil
from contextlib import closing

import pyarrow
import pyarrow.parquet

from file_sink import FileSink
from lake_sink import DeltaSink, IcebergSink


class Folders:
    def __init__(self, base):
        base.mkdir(exist_ok=True)
        self.base, self.root = base, base / "lake"

    @property
    def target(self):
        return f"{self.root}/"

    def sink(self, name="{table}", **options):
        return FileSink(self.root / name, **options)

    def read(self, name):
        files = sorted((self.root / name).rglob("*.parquet"))
        return [row for f in files for row in pyarrow.parquet.ParquetFile(f).read().to_pylist()]

    def rows(self, name):
        return sorted(tuple(row.values()) for row in self.read(name))

    def version(self, name):
        return sorted([*self.root.glob(f"{name}/**/*"), *self.root.glob(f"{name}.staging/**/*")])

    def delete(self, name):
        shutil.rmtree(self.root / name)


class Deltas(Folders):
    @property
    def target(self):
        return f"delta:{self.root}/"

    def sink(self, name="{table}", **options):
        return DeltaSink(self.root / name, **options)

    def table(self, name):
        from deltalake import DeltaTable

        return DeltaTable(self.root / name)

    def read(self, name):
        if not (self.root / name / "_delta_log").exists():
            return []
        return pyarrow.table(self.table(name).scan()).to_pylist()

    def version(self, name):
        return self.table(name).version()

    def restore(self, name, version):
        self.table(name).restore(version)


class Icebergs(Folders):
    namespace = "default"

    @property
    def settings(self):
        return {"uri": f"sqlite:///{self.base}/catalog.db", "warehouse": f"file://{self.root}"}

    @property
    def target(self):
        return f"iceberg:default -t {shlex.quote('catalog=' + json.dumps(self.settings))}"

    def sink(self, name="{table}", **options):
        return IcebergSink(self.settings, table=f"{self.namespace}.{name}", **options)

    def catalog(self):
        from pyiceberg.catalog.sql import SqlCatalog

        return closing(SqlCatalog("default", **self.settings))

    def read(self, name):
        with self.catalog() as catalog:
            if not catalog.table_exists((self.namespace, name)):
                return []
            return catalog.load_table((self.namespace, name)).scan().to_arrow().to_pylist()

    def version(self, name):
        with self.catalog() as catalog:
            return catalog.load_table((self.namespace, name)).metadata.current_snapshot_id

    def restore(self, name, version):
        with self.catalog() as catalog:
            table = catalog.load_table((self.namespace, name))
            table.manage_snapshots().rollback_to_snapshot(version).commit()

    def delete(self, name):
        with self.catalog() as catalog:
            catalog.drop_table((self.namespace, name))
