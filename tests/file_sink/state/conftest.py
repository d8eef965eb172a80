import pytest


@pytest.fixture
def indexed(monkeypatch, tmp_path):
    """Give even a few rows an index of many buckets. Return the folder of all indexes."""
    monkeypatch.setattr("windowed.engine.lookups.SCANNED_ROWS", 2)
    monkeypatch.setattr("windowlog.state.index.BUCKET_BYTES", 50)
    monkeypatch.setattr("windowlog.state.index.cache_folder", lambda: tmp_path / "cache")
    return tmp_path / "cache"
