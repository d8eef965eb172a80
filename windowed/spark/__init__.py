"""What a run needs to know about Spark's sessions, frames and plans."""
