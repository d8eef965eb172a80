"""The add-on that knows whose rows a table has, before they are deleted."""
