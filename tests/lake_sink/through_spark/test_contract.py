"""The contract of all sinks, and the modes of the libraries' back ends."""

import pytest

from tests.lake_sink.mirrors.test_changes import *  # noqa: F403 (on this folder's tables)
from windowed.testing import SinkContract


class TestAppend(SinkContract):
    @pytest.fixture
    def place(self, lake):
        return lake.create("word string, n bigint")

    def sink(self, place):
        return place.sink()

    def rows(self, place):
        return place.rows()
