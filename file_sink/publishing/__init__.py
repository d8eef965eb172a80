"""Makes staged files visible to readers, and inspects the files that a folder already has."""
