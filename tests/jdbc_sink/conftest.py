"""Fixtures for all tests of the SQL sink."""

import warnings

import pytest

from jdbc_sink.errors import DecimalsAsText
from tests.jdbc_sink import windows
from tests.jdbc_sink.runs import job
from tests.windowlog.storage.conftest import quick_folder

# Nothing here cuts the machine's power, and waiting for the disk would take most of the time.
__all__ = ["job", "quick_folder"]


@pytest.fixture(autouse=True)
def _long_decimals():
    """Many tests give every database sums or long decimals. test_source_types has the warning."""
    warnings.filterwarnings("ignore", category=DecimalsAsText)


@pytest.fixture(autouse=True)
def _databases_on_servers(request):
    with windows.on_servers.during(request):
        yield
