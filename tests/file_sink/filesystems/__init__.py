"""Tests of `file_sink.filesystems`."""
