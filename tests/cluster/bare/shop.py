"""Fills the sources of job.py, and compares its sinks with what was sent, without the kit."""

import gzip
import json
import secrets
from collections import Counter
from contextlib import closing
from hashlib import sha256

import pyarrow
from deltalake import DeltaTable
from obstore.store import S3Store
from pyiceberg.catalog.sql import SqlCatalog

from tests.connectors.kafka.broker import Broker
from tests.servers import ask, connect

# For each pipeline, whether each sink keeps "all" rows or the "newest" of each key.
PIPELINES = {
    "files": {"postgresql": "all", "delta": "newest", "iceberg": "all"},
    "topic": {"postgresql": "newest", "delta": "all", "iceberg": "newest"},
    "full_load": {"postgresql": "newest"},
}
COLUMNS = ("id", "turn", "note")
ROWS = 3000


class Shop:
    """A folder in a bucket, a topic and a table. `home` is the driver's folder."""

    def __init__(self, folder, s3, kafka, url):
        self.home = folder / "driver"
        self.home.mkdir()
        self.s3 = s3
        self._url = url
        self._sent = {name: [] for name in PIPELINES}
        with closing(Broker(kafka.bootstrap)) as broker:
            topic = broker.create(partitions=2)
        ask(url, "CREATE TABLE orders (id bigint PRIMARY KEY, turn bigint, note text)")
        bucket = f"s3://{s3.bucket}/{secrets.token_hex(6)}"
        login = {f"s3.{key.replace('_', '-')}": value for key, value in s3.storage_options.items()}
        self.places = {
            "database": url,
            "broker": kafka.bootstrap,
            "topic": topic,
            "bucket": bucket,
            "login": s3.storage_options,
            "catalog": {"warehouse": f"{bucket}/iceberg", **login},
        }

    def add_rows(self, name):
        """Add one window's rows to a source. A third of their keys were in the previous window."""
        turn = len(self._sent[name]) // ROWS
        first = turn * ROWS * 2 // 3
        rows = [
            (key, turn, f"note {sha256(f'{key} {turn}'.encode()).hexdigest()}")
            for key in range(first, first + ROWS)
        ]
        {"files": self._upload, "topic": self._produce, "full_load": self._insert}[name](rows)
        self._sent[name] += rows

    def assert_exact(self, name):
        rows = [(key, turn, note.upper()) for key, turn, note in self._sent[name]]
        kept = {"all": Counter(rows), "newest": Counter({row[0]: row for row in rows}.values())}
        for sink, keeps in PIPELINES[name].items():
            found = Counter(self._read(name, sink))
            lost = (kept[keeps] - found).total()
            extra = (found - kept[keeps]).total()
            assert (lost, extra) == (0, 0), f"{name}: {sink} lacks {lost} rows, has {extra} extra."

    def _upload(self, rows):
        store = S3Store.from_url(
            self.places["bucket"], config=self.places["login"], client_options={"allow_http": True}
        )
        plain, packed = (
            "".join("{},{},{}\n".format(*row) for row in [COLUMNS, *rows[half::2]]).encode()
            for half in (0, 1)
        )
        store.put(f"in/{rows[0][0]:09}-even.csv", plain)
        store.put(f"in/{rows[0][0]:09}-odd.csv.gz", gzip.compress(packed))

    def _produce(self, rows):
        values = [json.dumps(dict(zip(COLUMNS, row, strict=True))).encode() for row in rows]
        with closing(Broker(self.places["broker"])) as broker:
            for half in (0, 1):
                broker.send(self.places["topic"], *values[half::2], partition=half)

    def _insert(self, rows):
        with connect(self._url) as connection:
            connection.execute("DELETE FROM orders WHERE id >= %s", [rows[0][0]])
            with connection.cursor().copy("COPY orders FROM STDIN") as copy:
                for row in rows:
                    copy.write_row(row)
            connection.execute("ANALYZE orders")

    def _read(self, name, sink):
        if sink == "postgresql":
            return ask(self._url, f"SELECT {', '.join(COLUMNS)} FROM {name}")
        if sink == "delta":
            options = self.s3.environment() | {"AWS_ALLOW_HTTP": "true"}
            path = f"{self.places['bucket']}/delta/{name}"
            table = pyarrow.table(DeltaTable(path, storage_options=options).scan())
        else:
            uri = f"sqlite:///{self.home}/catalog.db"
            with closing(SqlCatalog("default", uri=uri, **self.places["catalog"])) as catalog:
                table = catalog.load_table(f"shop.{name}").scan().to_arrow()
        return zip(*(table[column].to_pylist() for column in COLUMNS), strict=True)
