"""An overwrite of a whole table keeps the old types, and says if they round a value."""

from datetime import datetime
from decimal import Decimal

import pytest

from jdbc_sink import overwrite
from jdbc_sink.errors import OverwriteRounds, TargetUnsuitable
from tests.jdbc_sink.runs import on
from tests.jdbc_sink.windows import everywhere

NOON = datetime.fromisoformat("2026-07-01 12:00:00.25")


def write(job, run, *values, **options):
    job.write(run, {"v": list(values)}, **{"mode": "overwrite", **options})
    return stored(job)


def stored(job):
    return [value for (value,) in job.ask("SELECT v FROM t ORDER BY v")]


@pytest.mark.sample(1)
@everywhere
def test_each_remedy_of_the_warning_works(job):
    job.ask("CREATE TABLE t (v INTEGER)")
    assert write(job, 1, 7.0) == [7]
    with pytest.warns(OverwriteRounds, match="column v .* 0.4 loses .* evolve='widen'") as said:
        assert write(job, 2, 0.4, 1.6) == [0, 2]
    assert len(said) == 1
    with pytest.raises(TargetUnsuitable, match=r"0\.4"):
        write(job, 3, 0.4, exact=True)
    assert write(job, 4, 0.4, exact=False) == [0]
    assert write(job, 5, 0.4, 1.6, evolve="widen") == [0.4, 1.6]


@pytest.mark.slow
@pytest.mark.sample(4)
@pytest.mark.parametrize(
    ("database", "kind", "value", "wide"),
    [
        ("postgresql", "numeric(12,2)", Decimal("1.005"), "numeric(4,3)"),
        ("postgresql", "numeric(12,2)", 1 / 3, "float8"),
        ("postgresql", "real", 1 / 3, "float8"),
        ("postgresql", "float8", 2**53 + 1, "bigint"),
        ("postgresql", "integer[]", [0.4], "float8[]"),
        ("postgresql", "integer", "02134", "text"),
        ("postgresql", "timestamp(0)", NOON, "timestamp"),
        ("duckdb", "date", NOON, "timestamp"),
        ("mariadb", "datetime", NOON, "datetime(6)"),
        ("mariadb", "double(10,2)", 1.234, "double"),
        ("mariadb", "float(12,2)", 12345678.91, "double"),
    ],
)
def test_every_kind_of_lost_digit_is_reported_before_the_write(job, kind, value, wide):
    job.ask(f"CREATE TABLE t (v {kind})")
    with pytest.raises(OverwriteRounds, match="column v"):  # The tests make warnings errors.
        write(job, 1, value)
    assert stored(job) == []
    change = "MODIFY v" if job.database == "mariadb" else "ALTER v TYPE"
    job.ask(f"ALTER TABLE t {change} {wide}")
    assert write(job, 1, value) == [value]


@on("postgresql")
def test_noise_and_an_overwrite_of_groups_are_rounded_as_by_an_insert(job):
    job.ask("CREATE TABLE t (day int, v numeric(12,2))")
    assert write(job, 1, 0.1 + 0.2) == [Decimal("0.3")]
    job.write(1, {"day": [1], "v": [1 / 3]}, name="days", mode=overwrite(by="day"))
    assert stored(job) == [Decimal("0.3"), Decimal("0.33")]


@pytest.mark.slow
@on("postgresql")
def test_tasks_report_what_they_have_rounded(job, spark):
    job.ask("CREATE TABLE t (v integer)")
    rows = spark.range(0, 2, 1, 2).selectExpr("id * 1.6D AS v")
    with pytest.warns(OverwriteRounds, match="1.6 loses"):
        job.write(1, rows, mode="overwrite", load="executors")
    assert stored(job) == [0, 2]
