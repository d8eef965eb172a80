"""The predicted size of a micro-batch. A number stands for a frame with that estimate."""

import pytest

from jdbc_sink.loads import choice
from jdbc_sink.loads.arrivals import UNKNOWN_BYTES
from windowed.testing import ListSink
from windowed.testing.sink_story import Story

# A batch without input, in which a watermark releases rows: Spark's estimate and the real bytes.
NO_INPUT = (1, 120_000)


@pytest.mark.parametrize(
    ("earlier", "estimate", "is_large"),
    [
        ([(64_000, 0), NO_INPUT], 65_000, False),
        ([(10**7, 0), NO_INPUT], 10**7, False),
        ([(UNKNOWN_BYTES, 0), NO_INPUT], UNKNOWN_BYTES, False),
        ([(1, 10**9), (10**7, 0)], 1, True),
        ([(1, 0)], 10**10, True),
        ([(UNKNOWN_BYTES, 8_000)], 10**10, True),
        ([(10**7, 10**8)], 10**8, True),
    ],
)
def test_a_batch_is_predicted_from_comparable_batches(monkeypatch, earlier, estimate, is_large):
    monkeypatch.setattr(choice, "estimated_bytes", int)
    forecast, window = choice.Forecast(), Story(ListSink()).window()
    for frame, size_bytes in earlier:
        forecast.expect(frame, window)
        forecast.learn(size_bytes)
    assert (forecast.expect(estimate, window) >= choice.STAGING_FROM_BYTES) is is_large
