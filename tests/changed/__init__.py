"""`make test-changed`: pytest-testmon, and rules for the changes that its coverage cannot see."""
