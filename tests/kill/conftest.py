"""SIGKILL loses nothing from the page cache, so these tests can keep their files in memory."""

from tests.windowlog.storage.conftest import quick_folder

__all__ = ["quick_folder"]
