"""What inputs and sinks can add, so that a job knows whose rows it would delete."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from windowed_base.contracts.abilities import Ability
from windowed_base.contracts.base import required
from windowed_base.contracts.claims import Claim
from windowed_base.contracts.targets import Target
from windowed_base.model.location import ResolvedLocation
from windowed_base.model.values import Json
from windowed_base.model.wiring import Held

if TYPE_CHECKING:
    import pyarrow


class ReadsTables(Ability):
    """An input of database tables, which the kit then keeps the same job from deleting."""

    @required
    def locate_tables(self) -> Mapping[str, ResolvedLocation]:
        """Ask the database which table each frame has. Called without `open`.

        The key "" stands for the sole frame, or for all that are not known in advance.
        """


@dataclass(frozen=True, slots=True)
class StoredClaim:
    """What a source's ledger has stored about one sink that writes one of the source's tables."""

    table: str
    pipeline: str
    sink: str
    held: Held
    body: Json


@dataclass(frozen=True, slots=True)
class Trace:
    """A frame's location with its `query_tables`, and the claims on the tables that it reads."""

    location: ResolvedLocation
    claims: Sequence[StoredClaim]


class TracesTables(Ability):
    """An input of tables that can ask its source where their rows came from.

    The kit's own inputs have it. It is not yet meant for others, since its types may change.
    """

    @required
    def trace_tables(self) -> Mapping[str, Trace]:
        """Ask the source about each frame, under the rules of `ReadsTables.locate_tables`."""


class KnowsOwners(Ability):
    """A sink whose ledger keeps claims, so that the guard knows whose data it would delete.

    The kit's own sinks have it. It is not yet meant for others, since its types may change.
    """

    @required
    def locate_target(self) -> ResolvedLocation | None:
        """Return the database, folder or lake table. Changes nothing."""

    @required
    def survey_targets(self) -> Sequence[Target]:
        """Describe each table or folder with its writers. One that is missing may be left out."""

    @required
    def store_claim(self, table: str | None, claim: Claim) -> None:
        """Replace this sink's claim on a target, and leave its ledger where it is."""

    @required
    def read_target(
        self, table: str | None, schema: pyarrow.Schema
    ) -> Iterator[pyarrow.Table] | None:
        """Offer a target's rows in any mode, in the form of `mirrored`. None if it cannot."""
