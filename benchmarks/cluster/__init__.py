"""Benchmarks of how a pipeline uses a cluster. They need Linux."""
