"""What a sink is shown of a window's rows before it alters a table for them."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    import pyarrow


@dataclass(frozen=True, slots=True)
class Preview:
    """What a sink learns of a table's next rows before it alters the table for them.

    Attributes:
        rows: All of the window's rows, or None if they are not in the driver.
        is_guessed: Tells whether an input has inferred the type of the column of this name.
        in_batches: The rows are offered to `stage_batches`. If it declines, a preview follows.
    """

    rows: pyarrow.Table | None
    is_guessed: Callable[[str], bool]
    in_batches: bool = False
