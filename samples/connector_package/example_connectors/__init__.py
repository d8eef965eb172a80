"""The input and the sink of the manual as a package. See docs/tasks/connector_packages.md."""
