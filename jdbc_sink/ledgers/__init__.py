"""The ledger table, which says which window each sink holds."""
