"""`once`: the writers that stand for `DataFrameWriter` and `DataStreamWriter`."""
