"""docs/operating/log_copy.md: the example after its opening."""

from __future__ import annotations

from tests.docs.blocks import module_of
from windowlog.storage import MirroredStorage


def test_the_example_is_a_log_with_an_optional_copy() -> None:
    """Made, and nothing touched."""
    page = module_of("operating/log_copy.md", with_opening=False)
    assert isinstance(page.log.storage, MirroredStorage)
    assert not page.log.storage.required
