"""TableInput reads tables by a cursor or in full, and ChangeInput by their change log."""

from connectors.table.finding import find_tables
from connectors.table.input import TableInput
from connectors.table.mirrors.input import ChangeInput

__all__ = ["ChangeInput", "TableInput", "find_tables"]
