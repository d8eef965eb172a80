"""One table of columns goes through every source into every target, and answers alike there."""
