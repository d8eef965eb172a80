"""The programs and the data that `benchmarks.end_to_end` measures."""
