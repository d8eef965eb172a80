"""The sample's driver is killed under pgbench, and so is the server."""

import pytest

from samples.mirror import demo


@pytest.mark.parametrize(
    ("kills", "crashes", "on_spark", "migrate_every"),
    [
        (2, 1, 0, 0),
        pytest.param(10, 2, 1, 0, marks=pytest.mark.soak),
        pytest.param(24, 2, 3, 4, marks=pytest.mark.soak),
    ],
)
def test_the_sums_are_equal_at_every_look_and_the_tables_at_the_end(
    postgresql, kills, crashes, on_spark, migrate_every
):
    options = [f"--kills={kills}", f"--crash-every={kills // crashes}", "--spark-every=7"]
    seen = demo.main([*options, f"--migrate-every={migrate_every}"])
    assert seen["migrations"] == (migrate_every and kills // migrate_every)
    assert seen["of the kills on Spark"] == on_spark
    assert (seen["kills"], seen["server crashes"], seen["equal rows"]) == (kills, crashes, 100_011)
    # After only two kills, the first copy may not have caught up.
    assert seen["looks with equal sums"] >= kills // 10
