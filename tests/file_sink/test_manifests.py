"""The manifests by themselves. tests/windowed/search/ runs them through every interleaving."""

from unittest.mock import patch

import pytest

from file_sink.manifests import Manifests
from windowlog.storage.memory import MemoryStorage


@pytest.mark.parametrize("error", [None, OSError("the connection is gone")])
def test_closing_releases_the_storage_and_never_fails(error):
    with patch.object(MemoryStorage, "close", side_effect=error) as close:
        Manifests(MemoryStorage(), fenced=pytest.fail).close()
    close.assert_called_once_with()
