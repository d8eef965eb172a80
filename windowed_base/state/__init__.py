"""A state as layers of rows, with lookups by key. State stores and the loop share it."""
