"""A CSV column may change its type where readers cannot tell the difference."""

from decimal import Decimal

import pyarrow as pa
import pytest

from file_sink.errors import FrameUnsuitable
from tests.file_sink.bench import Bench


@pytest.mark.parametrize(
    ("values", "lines"),
    [
        ([Decimal("9.99"), Decimal("19.125"), 100, 0.5], "9.99 19.125 100 0.5"),
        ([pa.scalar(0.5, pa.float32()), 0.1, Decimal("1.50")], "0.5 0.1 1.50"),
        ([pa.scalar(1, pa.int8()), 300], "1 300"),
        (["A1", 12, "B2"], '"A1" 12 "B2"'),
    ],
)
def test_numbers_of_another_width_are_written_as_they_are(tmp_path, values, lines):
    bench = Bench(tmp_path / "out", format="csv")
    for value in values:
        bench.publish(pa.table({"v": [value]}))
    assert [(bench.path / name).read_text().strip() for name in bench.published()] == lines.split()


@pytest.mark.parametrize("first", [1, Decimal(1)])
def test_a_fraction_after_whole_numbers_is_refused(tmp_path, first):
    bench = Bench(tmp_path / "out", format="csv")
    bench.publish(pa.table({"v": [first]}))
    with pytest.raises(FrameUnsuitable, match="column v"):
        bench.publish(pa.table({"v": [Decimal("1.5")]}))
