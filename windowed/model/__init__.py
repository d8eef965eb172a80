"""What all parts of a run share: its components, errors, clock and counts."""
