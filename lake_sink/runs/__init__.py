"""What an open lake sink does: it follows the frame's columns, commits, and cleans up."""
