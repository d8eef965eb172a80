"""The input and the sink of the manual as a package. See docs/tasks/own_connectors.md."""
