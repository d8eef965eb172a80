"""The messages of `once` name the target instead of the sink."""

from jdbc_sink.errors import AmbiguousKey
from windowed.jobs.writers.job import OnceJob
from windowed.jobs.writers.settings import OnceSettings
from windowed.testing import ListSink


def test_a_message_names_its_table_once():
    job = OnceJob("eu", {"out": ListSink()}, OnceSettings(), "table t")
    error = AmbiguousKey(sink="out", table="t", key="id=1", window_id=4)
    assert job.reword(str(error)).startswith("The write to table t: window 4 has")
