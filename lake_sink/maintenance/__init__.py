"""What the upkeep needs from a table format, and the marks by which it knows its own files."""
