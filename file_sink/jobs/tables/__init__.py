"""Writes a table of plain files in Spark's catalog, for `saveAsTable` and `insertInto`."""
