"""I11: a copy deletes nothing that the user did not mean to lose."""
