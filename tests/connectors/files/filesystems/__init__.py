"""Tests of `connectors.files.filesystems`."""
