"""docs/connectors/rabbitmq.md: its example runs."""

import duckdb
import pytest

from tests.docs.blocks import module_of


@pytest.mark.spark
def test_the_example_loads_each_order_once(rabbitmq, spark, tmp_path):
    queue = rabbitmq.create_queue()
    tea, jam = ("1", '{"item": "tea", "amount": 2}'), ("2", '{"item": "jam", "amount": 5}')
    rabbitmq.publish(queue, [tea, jam, tea])
    database = tmp_path / "shop.duckdb"
    make = module_of("connectors/rabbitmq.md").orders_pipeline
    make(rabbitmq.url, queue, f"duckdb:///{database}", tmp_path / "log").run(spark, progress=False)
    with duckdb.connect(database) as connection:
        rows = connection.execute("SELECT id, item, amount FROM orders ORDER BY id").fetchall()
    assert rows == [("1", "tea", 2), ("2", "jam", 5)]
