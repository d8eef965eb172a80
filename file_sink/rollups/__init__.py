"""Joins the files of many small windows into few large ones, in a copy of the folder."""
