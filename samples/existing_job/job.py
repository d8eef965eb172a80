"""A nightly job that appends a day's paid orders to a table, before and after `once`.

Run it with `python job.py FOLDER 2026-12-24 duckdb:///shop.duckdb`, or with a JDBC URL. It reads
FOLDER/2026-12-24.csv, which has the header `id,state,amount`. tests/samples/test_existing_job.py
has the unit test, which needs no server.
"""

import sys

from pyspark.sql import DataFrame, SparkSession

from windowed import once


def read_paid_orders(spark: SparkSession, folder: str, day: str) -> DataFrame:
    """Return the orders of one day that were paid."""
    schema = "id bigint, state string, amount decimal(12,2)"
    orders = spark.read.csv(f"{folder}/{day}.csv", schema=schema, header=True)
    return orders.where("state = 'paid'").select("id", "amount")


def load_day_before(spark: SparkSession, folder: str, day: str, url: str) -> None:
    """Append the day. A retry stores its orders a second time."""
    orders = read_paid_orders(spark, folder, day)
    orders.write.mode("append").jdbc(url, "paid_orders")


def load_day(spark: SparkSession, folder: str, day: str, url: str) -> None:
    """Append the day exactly once."""
    orders = read_paid_orders(spark, folder, day)
    once(orders, "paid_orders", run=day).mode("append").jdbc(url, "paid_orders")


if __name__ == "__main__":
    load_day(SparkSession.builder.getOrCreate(), *sys.argv[1:])
