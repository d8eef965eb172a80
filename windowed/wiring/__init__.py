"""Which rows of the inputs reach which target, and the checks that follow from that."""
