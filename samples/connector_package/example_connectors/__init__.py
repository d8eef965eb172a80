"""The input and the sink of the manual as a package. See docs/connector_packages.md."""
