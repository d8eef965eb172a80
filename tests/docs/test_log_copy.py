"""docs/operating/log_copy.md: its example."""

from __future__ import annotations

from tests.docs.blocks import module_of
from windowlog.storage import MirroredStorage


def test_the_example_is_a_log() -> None:
    """Made, and nothing touched."""
    page = module_of("operating/log_copy.md")
    assert isinstance(page.log.storage, MirroredStorage)
    assert page.log.storage.required
