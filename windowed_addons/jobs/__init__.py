"""What sinks and `once` share."""
