"""From the pieces of a window to the rows of its frame. All of this also runs in tasks."""
