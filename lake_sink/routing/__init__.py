"""The add-on that gives each frame a table of its own, by a template."""
