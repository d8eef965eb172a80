"""CSV orders with faults in them become totals by customer and a table of rejects."""
