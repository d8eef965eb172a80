"""All writers of `once` read their true-or-false options alike."""

import pytest

from windowed_addons.copies.declarations.writes import WriteRequest
from windowed_base.messages.errors import BadArgument


def test_a_flag_ignores_case_and_refuses_other_words():
    request = WriteRequest("jdbc", "append", {"On": "TRUE", "off": "False", "bad": "yes"})
    found = [request.get_flag(name, default=True) for name in ("on", "off", "missing")]
    assert found == [True, False, True]
    assert not request.get_flag("missing")
    with pytest.raises(BadArgument, match="true or false"):
        request.get_flag("bad")
