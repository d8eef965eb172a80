"""The add-on that gives each frame a table of its own, named by a template."""
