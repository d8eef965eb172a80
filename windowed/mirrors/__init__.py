"""The add-on that tells sinks of a mirror's copies and migrations."""
