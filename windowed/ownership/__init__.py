"""The add-on that stops a run before it deletes rows that are not its own."""
