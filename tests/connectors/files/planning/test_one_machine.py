"""Which backlogs of files get wide windows on a local session. A usual window has two files."""

import pytest

from connectors import FileInput
from jdbc_sink import JdbcSink
from tests.connectors.table.gear import ask
from windowed import Pipeline
from windowed_base.contracts import WindowLimits

pytestmark = pytest.mark.spark

FILES = 9
AS_CSV = {"format": "csv", "schema": "value string", "options": {"header": False}}


@pytest.mark.parametrize(
    ("options", "has_spark", "windows"),
    [
        ({"format": "lines"}, True, 2),
        ({"format": "lines"}, False, 5),
        ({"format": "lines", "max_files_per_window": 3}, True, 3),
        ({"format": "lines", "max_bytes_per_window": 2**30}, True, 5),
        ({"format": "lines", "reader": "driver"}, True, 5),
        (AS_CSV, True, 5),
        ({"format": "json", "schema": "value string"}, True, 5),
    ],
)
def test_only_lines_without_a_limit_get_four_times_the_usual_size(
    spark, tmp_path, monkeypatch, options, has_spark, windows
):
    monkeypatch.setattr("connectors.files.settings.USUAL_LIMITS", WindowLimits(2**20, 2))
    (tmp_path / "in").mkdir()
    for number in range(FILES):
        line = f'{{"value": "{number}"}}' if options["format"] == "json" else number
        (tmp_path / f"in/{number}").write_text(f"{line}\n")
    url = f"sqlite:///{tmp_path}/out.db"
    pipeline = Pipeline(
        "job",
        inputs={"rows": FileInput(tmp_path / "in", quiet_s=0, **options)},
        sinks={"out": JdbcSink(url, table="out")},
        log=tmp_path / "log",
    )
    assert pipeline.run(spark if has_spark else None, progress=False).windows_run == windows
    stored = ask(url, "SELECT value FROM out ORDER BY value")
    assert stored == [(str(number),) for number in range(FILES)]
