"""Files go into a Delta table, and from there into totals."""
