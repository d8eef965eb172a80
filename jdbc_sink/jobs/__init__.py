"""What `windowed.once` needs to stand for `df.write.jdbc`."""
