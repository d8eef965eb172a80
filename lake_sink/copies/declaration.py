"""What Delta and Iceberg tables share as targets of `windowed copy`."""

from __future__ import annotations

from typing import Any

from windowed_addons.copies.declarations import Call, Location
from windowed_addons.copies.declarations.abilities import FillsTemplate
from windowed_addons.copies.declarations.options import select_access_options
from windowed_addons.copies.declarations.places import split_words
from windowed_addons.copies.declarations.writes import TakesSparkWrites


class LakeTarget(FillsTemplate, TakesSparkWrites):
    """A target that is written as `delta:PATH` or `iceberg:CATALOG`."""

    takes_several_copies = True

    def parse_location(self, text: str, options: dict[str, Any]) -> Location:
        """Take all that follows the scheme as the place. It may be a URL itself."""
        place = text.partition(":")[2].removeprefix("//")
        return Location(place, options=options)

    def split_place(self, place: str) -> list[str]:
        """Return the names in the path, or the catalog's name."""
        return split_words(place)


def select_shared_options(sink_call: Call) -> dict[str, Any]:
    """Return the target's options that also hold for its table of rejects."""
    options = sink_call.options
    upkeep = {name: options[name] for name in ("upkeep", "retention_s") if name in options}
    return select_access_options(options) | upkeep
