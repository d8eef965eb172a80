"""The unit test of job.py. Copy both files into one folder, and run `pytest`."""

from job import build

from windowed.testing import RowsInput


def test_the_words_of_all_windows_add_up(windowed_spark, windowed_duckdb, windowed_log):
    lines = RowsInput([[("To be, or not",)], [("to be",)]], schema="value string")

    build(lines, windowed_duckdb, windowed_log).run(windowed_spark)

    counts = dict(windowed_duckdb.sql("FROM word_counts").fetchall())
    assert counts == {"to": 2, "be": 2, "or": 1, "not": 1}
