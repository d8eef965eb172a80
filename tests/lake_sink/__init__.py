"""Tests of DeltaSink and IcebergSink."""
