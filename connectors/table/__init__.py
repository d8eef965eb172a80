"""TableInput reads tables by a cursor or in full, and ChangeInput by their change log."""

from typing import TYPE_CHECKING

from windowed_base.packages import offer_on_demand

from .finding import find_tables
from .input import TableInput

if TYPE_CHECKING:
    from .mirrors.input import ChangeInput
else:
    __getattr__, __dir__ = offer_on_demand(
        globals(),
        {"connectors.table.mirrors.input": ["ChangeInput"]},
    )


__all__ = ["ChangeInput", "TableInput", "find_tables"]
