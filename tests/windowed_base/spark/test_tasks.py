"""The number of tasks for some bytes."""

from types import SimpleNamespace

from hypothesis import given, strategies

from windowed_base.spark.tasks import count_tasks

MIB = 2**20


@given(slots=strategies.integers(1, 2000), size_mib=strategies.integers(0, 2**16))
def test_tasks_fill_whole_rounds_of_the_slots_and_are_neither_tiny_nor_huge(slots, size_mib):
    spark = SimpleNamespace(sparkContext=SimpleNamespace(defaultParallelism=slots))
    count = count_tasks(spark, size_mib * MIB)
    assert size_mib / count <= 32
    assert count == 1 or size_mib / count >= 2
    if size_mib >= 2 * slots:
        assert count % slots == 0
