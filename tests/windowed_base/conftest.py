"""The unreachable servers of the log's tests."""

from tests.windowlog.conftest import closed_port, unknown_host  # noqa: F401 (fixtures)
