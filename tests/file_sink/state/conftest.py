import pytest


@pytest.fixture
def indexed(monkeypatch, tmp_path):
    """Give even a few rows an index of many buckets. Return the folder of all indexes."""
    monkeypatch.setattr("windowed.stateful.lookups.SCANNED_ROWS", 2)
    monkeypatch.setattr("windowed_base.state.index.BUCKET_BYTES", 50)
    monkeypatch.setattr("windowed_base.state.index.cache_folder", lambda: tmp_path / "cache")
    return tmp_path / "cache"
