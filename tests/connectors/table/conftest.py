"""An empty database of each kind."""

import pytest

from tests.connectors.table.gear import DATABASES, url_of


@pytest.fixture(params=DATABASES)
def url(request):
    return url_of(request, request.param)
