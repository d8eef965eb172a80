"""A lake table in the working directory, which the format's own library changes."""

from pathlib import Path


class SourceLake:
    """`arguments` name it as the source of a copy, and `as_target` as the target."""

    def __init__(self, kind, folder="source"):
        from tests.lake_sink.lakes import DeltaLake, IcebergLake

        self.kind = kind
        Path(folder).mkdir()
        self.table = (DeltaLake if kind == "delta" else IcebergLake)(Path(folder).absolute())
        self.arguments = self.as_target = f"delta:{folder}/orders"
        if kind == "iceberg":
            pairs = [f"catalog.{name}={value}" for name, value in self.table.settings.items()]
            self.arguments = " -s ".join(["iceberg: --from-table shop.orders", *pairs])
            self.as_target = " -t ".join(["iceberg: --table shop.orders", *pairs])

    def overwrite(self, rows):
        from deltalake import write_deltalake

        if self.kind == "delta":
            write_deltalake(self.table.url, rows, mode="overwrite")
            return
        with self.table.table() as table:
            table.overwrite(rows)
