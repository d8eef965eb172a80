"""What `copy` says when it stops: the reason, and the commands that would work."""
