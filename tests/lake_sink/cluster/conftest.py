import pytest

from lake_sink.table import Table
from windowed.testing.sink_story import SCHEMA, Story, hold


@pytest.fixture
def all_large(as_cluster, monkeypatch):
    """Make any window large, and divide its work among both slots."""
    monkeypatch.setattr("lake_sink.cluster.writer.DRIVER_BYTES_MAX", -1)
    monkeypatch.setattr("lake_sink.cluster.writer.DRIVER_RECORDS_MAX", -1)
    monkeypatch.setattr("windowed_base.spark.tasks.TASK_BYTES_MIN", 100)


@pytest.fixture
def driver_writes(monkeypatch):
    """A list that gets an item whenever the driver writes data files."""
    calls, real = [], Table.written
    monkeypatch.setattr(Table, "written", lambda *given: calls.append(1) or real(*given))
    return calls


@pytest.fixture
def begin(driver_writes):
    """Return a function that opens a sink, which then holds window 1 with the row (a, 1)."""
    stories = []

    def begin(sink):
        stories.append(story := Story(sink))
        story.open(sink).adopt(None, story.beginning)
        hold(sink, story.window(), ("a", 1))
        sink.prepare(SCHEMA)
        driver_writes.clear()
        return story

    yield begin
    for story in stories:
        story.sink.close()
