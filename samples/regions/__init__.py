"""Orders are joined with a list of shops, and added up by region."""
