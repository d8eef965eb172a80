"""TableInput: the new and changed rows of a database table or query."""

from connectors.table.input import TableInput

__all__ = ["TableInput"]
