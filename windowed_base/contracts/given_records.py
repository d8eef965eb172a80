"""How a unit test passes its own records through an input's decoder, without a server."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from windowed_base.contracts.abilities import Ability
from windowed_base.contracts.base import required
from windowed_base.contracts.input import Input


class DecodesGivenRecords(Ability):
    """An input whose arguments for decoding can be applied to the records of a test."""

    @required
    def with_records(self, windows: Callable[[], Sequence[Sequence[Any]]]) -> Input:
        """Return an input of the records that `windows()` gives, which contacts no server.

        Its `plan(after, Bounds(n))` plans `windows()[n]`, or nothing if n is None. Its positions
        are dicts. It has the abilities `SetsAside` and `InfersColumns`.
        Raises BadArgument for an argument that it cannot honour.
        """
